// Turns a conditional put or delete into a transaction of one line, which is a POST.
//
// A proxy such as nginx repeats a PUT or DELETE on its next server if the answer is lost. The condition then fails because of the
// first attempt, and a stored write is reported as refused. Proxies do not repeat a POST or PATCH.

import { Refused } from "./errors.js";
import { encode } from "./json.js";
import type { WriteOptions, WriteResponse } from "./space.js";
import type { TransactionResponse } from "./transaction.js";

/** A transaction's line without its value, which is already encoded. */
export interface ConditionalLine {
  op: "put" | "delete";
  doc: string;
  if_heads?: string[];
  if_absent: boolean;
}

/** Returns undefined if the write has no condition, or if a line cannot express it. */
export function asLine(op: ConditionalLine["op"], doc: string, { ifHeads, ifAbsent }: WriteOptions, base?: string[]): ConditionalLine | undefined {
  if (!ifHeads && !ifAbsent) return undefined;
  // A line has no base. It needs none if the condition makes the base the current version.
  if (base && (!ifHeads || [...base].sort().join() !== [...ifHeads].sort().join())) return undefined;
  return { op, doc, ...(ifHeads && { if_heads: [...ifHeads] }), if_absent: Boolean(ifAbsent) };
}

/** Returns the transaction's body. Parsing `value` again would turn `10.0` into `10`. */
export function encodeLine(line: ConditionalLine, value?: string): string {
  const fields = encode(line).slice(1, -1);
  return `{"writes":[{${fields}${value === undefined ? "" : `,"value":${value}`}}]}`;
}

/** Gives the transaction's response the fields of a single write's. */
export function asWriteResponse({ results, confirmed }: TransactionResponse, line: ConditionalLine, base?: string[]): WriteResponse {
  const { heads, changed } = results[0] as TransactionResponse["results"][number];
  // A line's result does not say whether it created the document, but a condition that required its absence does.
  const created = line.if_absent || line.if_heads?.length === 0;
  return { heads, changed, created, confirmed, base: base && heads };
}

/** Removes the line number, because the caller made no transaction. */
export function withoutLine(error: unknown): unknown {
  if (!(error instanceof Refused) || error.line === undefined) return error;
  const { status, code, detail, hint, joining, rule, retryAfter } = error;
  return new Refused(status, JSON.stringify({ code, detail: detail.replace(/^transaction line 1: /, ""), hint, joining, rule }), retryAfter);
}
