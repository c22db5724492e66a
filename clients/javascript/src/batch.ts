// Sends many writes as whole requests of bounded size, which pass through proxies and are safe to repeat.

import { connectionLost, Refused } from "./errors.js";
import { encode, type Json, type Storable, type StorableObject } from "./json.js";
import { refuseUnknown } from "./options.js";
import { isUnrepeatable } from "./repeats.js";
import type { Request, Transport } from "./transport.js";

/** Below nginx's default limit of 1 MB. A longer line is sent alone. */
const REQUEST_BYTES_MAX = 512 * 1024;
/** The results must fit into the connection's buffers, because a browser reads them only after the request is sent. */
const REQUEST_LINES_MAX = 256;

export type BatchLine<T = never> = { doc: string } & (
  | { op: "put"; value: StorableObject<T>; base?: string[] }
  | { op: "merge"; patch: StorableObject<T> }
  | { op: "patch"; patch: StorableObject<T>[] }
  | { op: "set" | "insert"; pointer: string; value: Json | (T & Storable<T>) }
  | { op: "remove"; pointer: string }
  | { op: "increment"; pointer: string; by: number }
  | { op: "splice"; pointer: string; at: number; delete?: number; insert?: string }
  | { op: "delete" }
);

export interface BatchOptions {
  /** A line for the history. */
  message?: string;
  /** Also record each `set` that repeats a list, text, counter or map. */
  always?: boolean;
  /** Like `always`, and each `set` beats concurrent ordinary writes. */
  wins?: boolean;
  /** The idempotency key. Default: a random one, which covers the retries of this call. */
  requestId?: string;
}

/** The outcome of one line: the heads after the write, or an error. */
export interface BatchResult {
  /** Undefined if the node could not parse the line. */
  name?: string;
  heads: string[];
  error?: Refused;
}

interface LineResponse {
  doc?: string;
  heads?: string[];
  error?: { status: number };
}

/** Sends a batch that was queued at the given time. */
type Send = (queuedAt: number) => Promise<BatchResult[]>;

/** Checks and encodes a batch at once, so that the caller may change its values while it is queued. */
export function prepareBatch(transport: Transport, path: string, lines: object[], options: BatchOptions): Send {
  const { message, always, wins, requestId = transport.randomId(), ...rest } = options;
  refuseUnknown("BatchOptions", rest);
  // A value that cannot be encoded must stop the batch before its first write.
  const encoded = lines.map((line) => `${encode(line)}\n`);
  const unrepeatable = lines.map(isUnrepeatable);
  const headers = { "Content-Type": "application/x-ndjson", "Idempotency-Key": requestId };
  return async (queuedAt) => {
    const results: BatchResult[] = [];
    for (const part of parts(encoded)) {
      const query = { message, always, wins, first: results.length > 0 && results.length + 1 };
      const marks = unrepeatable.slice(results.length, results.length + part.length);
      const request = { method: "POST", path, query, headers, body: part.join(""), queuedAt, isUnrepeatable: marks.includes(true) };
      const answers = await transport.retry(request, (limited) => attempt(transport, limited, part.length));
      results.push(...answers.map(parseResult));
    }
    return results;
  };
}

function* parts(lines: string[]): Generator<string[], void> {
  const encoder = new TextEncoder();
  let part: string[] = [];
  let size = 0;
  for (const line of lines) {
    const bytes = encoder.encode(line).length;
    if (part.length > 0 && (size + bytes > REQUEST_BYTES_MAX || part.length === REQUEST_LINES_MAX)) {
      yield part;
      part = [];
      size = 0;
    }
    part.push(line);
    size += bytes;
  }
  if (part.length > 0) yield part;
}

async function attempt(transport: Transport, request: Request, count: number): Promise<LineResponse[]> {
  const lines = (await transport.read(request)).body.split("\n").slice(0, -1);
  if (lines.length !== count) throw connectionLost(`the batch ended with ${lines.length} results for ${count} lines`);
  const answers = lines.map((line) => JSON.parse(line) as LineResponse);
  // Another node may have applied this line, so its error is not the line's outcome.
  const refused = request.replayOnly && answers.find(({ error }) => error);
  if (refused) throw parseResult(refused).error;
  return answers;
}

function parseResult({ doc, heads = [], error }: LineResponse): BatchResult {
  return { name: doc, heads, error: error && new Refused(error.status, JSON.stringify(error)) };
}
