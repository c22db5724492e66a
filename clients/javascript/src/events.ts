// Parses Server-Sent Events, and reads the values that they omit.

import { Refused } from "./errors.js";
import type { JsonObject } from "./json.js";
import type { Transport } from "./transport.js";

export type Fields = Partial<Record<string, string>>;

/** The `data` of a change, as the node sends it. */
export interface ChangeData {
  space: string;
  space_name?: string;
  name: string;
  heads: string[];
  value?: JsonObject;
  deleted?: boolean;
}

/** Yields the fields of each complete event. The node writes each field on one line. */
export async function* events(pieces: AsyncIterable<string>): AsyncGenerator<Fields, void> {
  let rest = "";
  let fields: Fields = {};
  for await (const piece of pieces) {
    const lines = piece.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const colon = line.indexOf(":");
      if (colon >= 0) {
        fields[line.slice(0, colon)] = line.slice(colon + 1).trim();
      } else if (!line.trim()) {
        yield fields;
        fields = {};
      }
    }
  }
}

/** Reads a value that is too large for an event: at its heads, or else the current one. Undefined if it is gone. */
export async function readOmittedValue(transport: Transport, path: string, heads?: string): Promise<JsonObject | undefined> {
  try {
    return (await transport.attempt<JsonObject>({ method: "GET", path, query: { at: heads || undefined } })).body;
  } catch (error) {
    if (heads && error instanceof Refused && !transport.isTransient(error)) return readOmittedValue(transport, path);
    if (error instanceof Refused && (error.code === "unknown-document" || error.code === "unknown-space")) return undefined;
    throw error;
  }
}
