// Types for the console's annotations. The API's objects have only the members that the console uses.

/** The parameters in the URL's fragment. */
type Route = Record<string, string>;

/** The argument of a view. */
interface Context {
  route: Route;
  space: { id: string; documents: number };
  /** GETs a route of the space. */
  read<Answer>(segments: string[], query?: object): Promise<Answer>;
  /** GETs one of the lists that the console's server prepares for the space. */
  view<Answer>(name: string, query: object): Promise<Answer>;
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

/** A change, or all that a page has of a bulk write. */
interface Change {
  doc?: string;
  docs?: string[];
  change: string;
  rests_on?: string[];
  author: string;
  claimed_time?: string;
  /** A line for each edit, and for each conflict that it has lost. */
  did?: string[];
  lost?: string[];
  concurrent?: boolean;
  wins?: boolean;
  undo: string;
  message?: string;
  unit?: string;
  token?: string;
}

interface LabStatus {
  space: string;
  nodes: { name: string; group: string; state: string; revoked?: boolean; error?: string }[];
  links: { a: string; b: string; state: string; delay_ms?: number }[];
  agreement: string[][];
  agreed: boolean;
  assertions?: { name: string; condition: string; state: string; failure?: string; failed_at?: string }[];
}

/** One node's copy of a document in a lab. */
interface LabCopy {
  node: string;
  value?: object;
  entry?: boolean;
  conflicts?: { pointer: string; values: { value?: unknown; author_name?: string; shown?: boolean }[] }[];
  error?: string;
}

interface JSON {
  isRawJSON?(value: unknown): boolean;
  rawJSON(text: string): object;
}
