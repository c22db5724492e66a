// What the client needs from Node.js or from a browser.

/** Longest silence on a connection. The node answers `busy` after 30 s, and an idle watch sends a comment every 15 s. */
export const SILENCE_MAX_MS = 45_000;

export interface Outgoing {
  method: string;
  /** The path and query below the node's address. */
  target: string;
  headers: Record<string, string>;
  body?: string;
  silenceMaxMs: number;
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
