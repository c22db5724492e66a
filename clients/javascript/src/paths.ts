// Puts names into paths. A proxy may merge slashes and resolve `.` and `..`, and so reach another document.

import { Refused } from "./errors.js";

/** Returns true for a name that only early releases could store. */
export const hasDotSegment = (name: string): boolean => /(^|\/)\.\.?($|\/)/.test(name);

/** Encodes a name, or throws the error with which the node would refuse it. */
export function inPath(name: string): string {
  if (!hasDotSegment(name) && !/(^|\/)($|\/)/.test(name)) return encodeURIComponent(name);
  const detail = `the name ${JSON.stringify(name)} has an empty, \`.\` or \`..\` segment`;
  throw new Refused(400, JSON.stringify({ code: "bad-document-name", detail }));
}
