// What the client needs from Node.js or from a browser.

/** Longest silence on a connection. The node answers `busy` after 30 s, and an idle watch sends a comment every 15 s. */
export const SILENCE_MAX_MS = 45_000;
/** Allows for two lost SYN packets, which TCP repeats after 1 s and 3 s. */
export const FIRST_CONNECT_MAX_MS = 5000;

/** Doubles the limit after a timeout, so that a slow link still connects. */
export function nextConnectMaxMs(lastMs: number, error: unknown): number {
  const causes: unknown[] = error instanceof AggregateError ? error.errors : [error];
  const timedOut = causes.some((cause) => cause instanceof Error && "code" in cause && cause.code === "ETIMEDOUT");
  return timedOut ? Math.min(2 * lastMs, SILENCE_MAX_MS) : lastMs;
}

export interface Outgoing {
  method: string;
  /** The path and query below the node's address. */
  target: string;
  headers: Record<string, string>;
  body?: string;
  silenceMaxMs: number;
  /** A browser ignores this, because `fetch` does not report when it has connected. */
  connectMaxMs?: number;
  signal?: AbortSignal;
}

export interface Incoming {
  status: number;
  /** By lower-case name. */
  headers: Record<string, string | string[] | undefined>;
  body: AsyncIterable<string>;
}

/** Makes one request. A failure of the network throws an error for which `isTransient` is true. */
export type Exchange = (request: Outgoing) => Promise<Incoming>;

export interface Platform {
  /** Throws if the platform cannot use this address or certificate. */
  open(node: string, ca?: string | Uint8Array): Exchange;
  randomId(): string;
}

/** Parses an HTTP address. The error does not quote it, because it may hold a password. */
export function parseUrl(node: string, forms: string): URL {
  const url = /^https?:\/\/./.test(node) ? URL.parse(node) : null;
  if (!url || url.username || url.password) throw new TypeError(`invalid node address: ${forms}, without a user name or password`);
  return url;
}
