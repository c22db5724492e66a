// The lines and the result of a transaction: several writes that the node stores together or not at all.

import type { BatchLine } from "./batch.js";
import type { ConfirmedResponse } from "./confirmation.js";

/** A batch line without a base. It is sent as it is, so its preconditions have the HTTP API's names. */
export type TransactionLine<T = never> = BatchLine<T> & {
  base?: never;
  /** Refuse the transaction unless the document has these heads on this node. */
  if_heads?: string[];
  /** Refuse the transaction if the document exists on this node. */
  if_absent?: boolean;
};

/** The outcome of one line. */
export interface TransactionResult {
  name: string;
  heads: string[];
  changed: boolean;
}

/** A transaction that is durable on the node. */
export interface Transaction {
  /** The ID that `starling undo` takes. */
  unit: string;
  /** One for each line, in order. */
  results: TransactionResult[];
  /** Undefined without `confirm`. False only in the result of an `Unconfirmed`. */
  confirmed?: boolean;
}

export interface TransactionResponse {
  unit: string;
  results: { doc: string; heads: string[]; changed: boolean }[];
  confirmed?: ConfirmedResponse;
}

export function parseTransaction({ unit, results, confirmed }: TransactionResponse): Transaction {
  return { unit, results: results.map(({ doc, heads, changed }) => ({ name: doc, heads, changed })), confirmed: confirmed?.satisfied };
}
