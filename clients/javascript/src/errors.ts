// The client's errors, and which of them are worth a retry.

import type { BatchResult } from "./batch.js";
import type { Confirmation } from "./confirmation.js";
import type { Written } from "./space.js";
import type { Transaction } from "./transaction.js";

/** A timed-out request, a busy or stopping node, and a proxy that cannot reach the node. */
const TRANSIENT_STATUSES = [408, 502, 503, 504];
/** Failures of the network or of name resolution, a lack of file descriptors, and a stopped node's missing socket. */
const TRANSIENT_CODES = /^(ECONN\w+|E(HOST|NET)\w+|E[MN]FILE|EPIPE|ETIMEDOUT|ENOENT|EAGAIN|EADDRNOTAVAIL|ENOTFOUND|EAI_AGAIN)$/;
/** Those of them that arise only before there is a connection. */
const UNSENT_CODES = /^(ECONNREFUSED|E[MN]FILE|ENOENT|EAGAIN|EADDRNOTAVAIL|ENOTFOUND|EAI_AGAIN)$/;
/** Errors that arose before their request was sent. A code cannot always tell: a timeout can come at any point. */
const unsentErrors = new WeakSet<Error>();

interface Problem {
  code?: string;
  detail: string;
  hint?: string;
  joining?: boolean;
  line?: number;
  rule?: string;
}

/** The base of this package's errors. */
export class StarlingError extends Error {}

/** An error response. Match on `code`, which is undefined if the response came from a proxy. */
export class Refused extends StarlingError {
  override readonly name = "Refused";
  readonly code?: string;
  readonly detail: string;
  readonly hint?: string;
  /** True if the node has not finished its first sync of the space. */
  readonly joining: boolean;
  /** The line of a transaction that was refused, counted from 1. */
  readonly line?: number;
  /** The prefix of the rule in `.starling-rules` that refused the write. */
  readonly rule?: string;

  /** @param retryAfter The header `Retry-After`, as it was received. */
  constructor(readonly status: number, body: string, readonly retryAfter?: string) {
    const { code, detail, hint, joining = false, line, rule } = parseProblem(status, body);
    super(`${code ? `${code}: ` : ""}${detail}${hint ? `; ${hint}` : ""}`);
    this.code = code;
    this.detail = detail;
    this.hint = hint;
    this.joining = joining || code === "joining";
    this.line = line;
    this.rule = rule;
  }
}

/**
 * The node gave no final answer. A write may have been applied.
 * Repeating it with this `requestId` is safe only on the same node. Another node would apply it again.
 */
export class Unavailable extends StarlingError {
  override readonly name = "Unavailable";

  constructor(message: string, cause: unknown, readonly requestId?: string) {
    super(message, { cause });
  }
}

/** Too few other nodes confirmed a write or a wait. The write is stored and still replicates, so do not repeat it. */
export class Unconfirmed extends StarlingError {
  override readonly name = "Unconfirmed";

  /** @param result What the call would have returned, with `confirmed` false. */
  constructor(message: string, readonly result: Written | Transaction | Confirmation) {
    super(message);
  }
}

/** Some lines of a batch failed. The others are stored, so do not repeat the whole batch. */
export class BatchFailed extends StarlingError {
  override readonly name = "BatchFailed";

  /** @param results One for each line, in order. Those that failed have an `error`. */
  constructor(readonly results: BatchResult[]) {
    const failed = results.flatMap(({ error }, index) => (error ? [`line ${index + 1}: ${error.message}`] : []));
    super(`${failed.length} of ${results.length} lines failed, and any others are stored; see \`results\` before you write again; ${failed[0]}`);
  }
}

/** Why a node does not report a follower as current yet. It is a follower's `reason`, and is never thrown. */
export class Waiting extends StarlingError {
  override readonly name = "Waiting";

  /**
   * @param spaces The names of the spaces that have not finished their first sync.
   * @param entries True if expiring entries may still return after the node's start.
   */
  constructor(readonly spaces: string[], readonly entries: boolean) {
    const causes = [spaces.length > 0 && `the first sync of ${spaces.join(", ")}`, entries && "expiring entries that may return"];
    super(`the node is waiting for ${causes.filter(Boolean).join(" and ") || "its peers"}`);
  }
}

function parseProblem(status: number, body: string): Problem {
  try {
    const problem = JSON.parse(body) as Problem;
    if (problem.code && problem.detail) return problem;
  } catch {
    // A proxy's error page is not JSON.
  }
  return { detail: `HTTP ${status} from a server that is not a node`, hint: "check the URL and proxy" };
}

/** An error that counts as a failure of the network. */
export const connectionLost = (why: string): Error => Object.assign(new Error(why), { code: "ECONNRESET" });

/** Returns true if the same request may succeed later without an operator's help. */
export function isTransient(error: unknown): boolean {
  if (error instanceof Refused) return TRANSIENT_STATUSES.includes(error.status) || error.joining || isRateLimit(error) || isProxyFault(error);
  return error instanceof Error && "code" in error && TRANSIENT_CODES.test(String(error.code));
}

/** Returns true for a proxy's 429. */
export const isRateLimit = (error: Refused): boolean => !error.code && error.status === 429;

/** Returns true for a proxy's 5xx that does not just mean an unreachable node, such as 500 or 524. */
export const isProxyFault = (error: unknown): boolean =>
  error instanceof Refused && !error.code && error.status >= 500 && !TRANSIENT_STATUSES.includes(error.status);

/** Marks an error for `mayHaveApplied`, and returns it. */
export function unsent(error: Error): Error {
  unsentErrors.add(error);
  return error;
}

/** Returns false if a transient error shows that its attempt wrote nothing. */
export function mayHaveApplied(error: Error & { code?: string }): boolean {
  if (error instanceof Refused) return error.status >= 500 && !error.joining && error.code !== "busy";
  return !unsentErrors.has(error) && !UNSENT_CODES.test(String(error.code));
}

/** Returns true if a final error can arise before the node looks up the request ID of an earlier attempt. */
export function precedesRequestId(error: unknown): boolean {
  return !(error instanceof Refused) || error.code === undefined || [401, 403].includes(error.status);
}
