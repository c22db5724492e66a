// JSON values, and encoders that refuse or undo what JavaScript would silently alter.

/** Matches a string, or a float without a fraction as a node prints it. */
const STRING_OR_WHOLE_FLOAT = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+\.0(?![\de])/g;
const BYTES_TAG = /^\[object (ArrayBuffer|SharedArrayBuffer|Blob|File)\]$/;

export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
  [field: string]: Json;
}

/** `T` if it holds only JSON, also where an interface describes it. A member with methods, such as a promise, does not fit. */
export type Storable<T> = T extends Json | undefined
  ? T
  : T extends bigint | symbol | ((...parameters: never[]) => unknown)
    ? never
    : { [Field in keyof T]: Storable<T[Field]> };
export type StorableObject<T> = JsonObject | (T & object & Storable<T>);

/** Like `JSON.stringify`, but throws for promises, bytes, collections, invalid dates and numbers that it would alter. */
export function encode(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, field, member: unknown) {
    const lost = whyLost(this[field], member);
    if (lost) throw new TypeError(`cannot write ${field ? `"${field}"` : "the value"}: ${lost}`);
    if (typeof member !== "number") return member;
    if (!Number.isFinite(member)) throw new RangeError(`cannot write ${member} in "${field}": JSON has no such number`);
    // Reading rounds a 64-bit integer, and writing it back would replace the exact value.
    if (Math.abs(member) > Number.MAX_SAFE_INTEGER && Math.abs(member) <= 2 ** 64) {
      throw new RangeError(`cannot write "${field}": ${member} may have been rounded; merge only the other fields, or use a string`);
    }
    return member;
  });
}

/** `member` is `original` after its `toJSON`, which a `Buffer` has. */
function whyLost(original: unknown, member: unknown): string | undefined {
  if ([original, member].some(isBytes)) return 'JSON has no bytes; use { $bytes: "BASE64" }';
  if (isPromise(member)) return "it is a promise; await it first";
  if (member instanceof Map || member instanceof Set || hidesItems(member)) return "use an object or an array";
  if (original instanceof Date && member === null) return "the date is invalid";
  return undefined;
}

/** An iterable without fields, such as `map.keys()` or another realm's `Set`, would be written as `{}`. */
const hidesItems = (value: unknown): boolean =>
  typeof value === "object" && value !== null && !Array.isArray(value) && Symbol.iterator in value && Object.keys(value).length === 0;

/** Tags also identify the objects of another realm, such as a frame. */
const isBytes = (value: unknown): boolean =>
  ArrayBuffer.isView(value) || (typeof value === "object" && BYTES_TAG.test(Object.prototype.toString.call(value)));

export const isPromise = (value: unknown): boolean => typeof (value as Partial<PromiseLike<unknown>> | undefined)?.then === "function";

/** Compares parsed values. The order of fields does not matter. */
export function areEqual(first: Json | undefined, second: Json | undefined): boolean {
  if (!first || !second || typeof first !== "object" || typeof second !== "object") return Object.is(first, second);
  const members = Object.entries(first);
  if (Array.isArray(first) !== Array.isArray(second) || members.length !== Object.keys(second).length) return false;
  return members.every(([key, member]) => Object.hasOwn(second, key) && areEqual(member, (second as JsonObject)[key]));
}

/**
 * Adjusts an encoded revision of the document whose text is `read`. JavaScript turns 10.0 into 10, which a node would take for an edit,
 * so a whole number is written as a float if `read` has that float in the same field, at any list position.
 * `mark` is a random text of letters, digits and hyphens.
 */
export function keepFloats(encoded: string, read: string, mark: string): string {
  const base = JSON.parse(read.replace(STRING_OR_WHOLE_FLOAT, (token) => (token.startsWith('"') ? token : `"${mark}${token}"`))) as Json;
  const floats = new Map<string, string>();
  mapLeaves(base, base, "", (leaf, _, field) => {
    if (typeof leaf === "string" && leaf.startsWith(mark)) floats.set(`${field} ${Number(leaf.slice(mark.length))}`, leaf);
    return leaf;
  });
  const restore: Visit = (leaf, old, field) => (typeof leaf === "number" && leaf !== old && floats.get(`${field} ${leaf}`)) || leaf;
  const marked = mapLeaves(JSON.parse(encoded) as Json, base, "", restore);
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
