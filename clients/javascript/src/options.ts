// Checks the options of a call.

/** Takes what remains after the known options. A misspelt precondition must not be ignored. */
export function refuseUnknown(kind: string, rest: object): void {
  const [unknown] = Object.keys(rest);
  if (unknown !== undefined) throw new TypeError(`unknown option "${unknown}": see ${kind}`);
}
