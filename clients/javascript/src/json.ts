// JSON values, and an encoder that refuses what JavaScript would silently alter.

export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
  [field: string]: Json;
}

export function encode(value: unknown): string {
  return JSON.stringify(value, (field, member: unknown) => {
    if (typeof member !== "number") return member;
    if (!Number.isFinite(member)) throw new RangeError(`cannot write ${member} in "${field}": JSON has no such number`);
    // Reading rounds a 64-bit integer, and writing it back would replace the exact value.
    if (Math.abs(member) > Number.MAX_SAFE_INTEGER && Math.abs(member) <= 2 ** 64) {
      throw new RangeError(`cannot write "${field}": ${member} may have been rounded; merge only the other fields, or use a string`);
    }
    return member;
  });
}
