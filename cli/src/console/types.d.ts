// Types for the console's annotations. The API's objects have only the members that the console uses.

/** The parameters in the URL's fragment. */
type Route = Record<string, string>;

/** The argument of a view. */
interface Context {
  route: Route;
  space: { id: string; documents: number };
  /** GETs a route of the space. */
  read<Answer>(segments: string[], query?: object): Promise<Answer>;
}

interface Page<Item> {
  items: Item[];
  next?: string;
}

interface Listed {
  name: string;
  heads: string[];
  changes: number;
  value?: object;
  author?: string;
  modified?: string;
  ttl_ms?: number;
  expires_in_ms?: number;
}

/** A row of the document list. */
type Row = Partial<Listed> & { folder?: string };

interface Change {
  doc: string;
  change: string;
  author: string;
  claimed_time?: string;
  deletes?: boolean;
  did?: { op: string; pointer: string; value?: unknown; by?: number; text?: string; characters?: number }[];
  more?: number;
  message?: string;
  unit?: string;
  token?: string;
}

interface LabStatus {
  space: string;
  nodes: { name: string; group: string; state: string }[];
  links: { a: string; b: string; state: string; delay_ms?: number }[];
  agreement: string[][];
  agreed: boolean;
}

/** One node's copy of a document in a lab. */
interface LabCopy {
  node: string;
  value?: object;
  conflicts?: { pointer: string; values: { value?: unknown; author_name?: string; shown?: boolean }[] }[];
  error?: string;
}

interface JSON {
  isRawJSON?(value: unknown): boolean;
  rawJSON(text: string): object;
}
