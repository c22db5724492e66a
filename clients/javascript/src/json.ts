// JSON values, and encoders that refuse or undo what JavaScript would silently alter.

import { randomUUID } from "node:crypto";

/** Matches a string, or a float without a fraction as a node prints it. */
const STRING_OR_WHOLE_FLOAT = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+\.0(?![\de])/g;

export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
  [field: string]: Json;
}

export function encode(value: unknown): string {
  return JSON.stringify(value, (field, member: unknown) => {
    if (member instanceof Map || member instanceof Set) throw new TypeError(`cannot write "${field}": use an object or an array`);
    if (typeof member !== "number") return member;
    if (!Number.isFinite(member)) throw new RangeError(`cannot write ${member} in "${field}": JSON has no such number`);
    // Reading rounds a 64-bit integer, and writing it back would replace the exact value.
    if (Math.abs(member) > Number.MAX_SAFE_INTEGER && Math.abs(member) <= 2 ** 64) {
      throw new RangeError(`cannot write "${field}": ${member} may have been rounded; merge only the other fields, or use a string`);
    }
    return member;
  });
}

/**
 * Encodes a revision of the document whose text is `read`. JavaScript turns 10.0 into 10, which a node would take for an edit,
 * so a whole number is written as a float if `read` has that float in the same field, at any list position.
 */
export function encodeRevision(value: JsonObject, read: string): string {
  const mark = randomUUID();
  const base = JSON.parse(read.replace(STRING_OR_WHOLE_FLOAT, (token) => (token.startsWith('"') ? token : `"${mark}${token}"`))) as Json;
  const floats = new Map<string, string>();
  mapLeaves(base, base, "", (leaf, _, field) => {
    if (typeof leaf === "string" && leaf.startsWith(mark)) floats.set(`${field} ${Number(leaf.slice(mark.length))}`, leaf);
    return leaf;
  });
  const restore: Visit = (leaf, old, field) => (typeof leaf === "number" && leaf !== old && floats.get(`${field} ${leaf}`)) || leaf;
  const marked = mapLeaves(JSON.parse(encode(value)) as Json, base, "", restore);
  return JSON.stringify(marked).replace(new RegExp(`"${mark}([^"]*)"`, "g"), "$1");
}

/** Receives a scalar, the value at the same place in another version, and its path without list positions. */
type Visit = (leaf: Json, old: Json | undefined, field: string) => Json;

function mapLeaves(value: Json, old: Json | undefined, field: string, visit: Visit): Json {
  if (value === null || typeof value !== "object") return visit(value, old, field);
  const before = (key: string | number): Json | undefined => (old as JsonObject | undefined)?.[key];
  if (Array.isArray(value)) return value.map((item, at) => mapLeaves(item, before(at), `${field}/`, visit));
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, mapLeaves(item, before(key), `${field}/${key}`, visit)]));
}
