// Tells which writes must not be repeated on another node, which does not know their request ID.
//
// Such a write would apply twice, or fail a condition because of its own first attempt. The client does not know a document's shape,
// so it takes every number at the end of a pointer for a list index. Malformed input is left for the node to report.

const LIST_POSITION = /\/(\d+|-)$/;

/** Takes an operation, or a line of a batch or transaction. */
export function isUnrepeatable(line: unknown): boolean {
  const { op, pointer, patch, if_heads, if_absent } = fieldsOf(line);
  if (if_heads || if_absent) return true;
  switch (op) {
    case "increment":
    case "insert":
    case "splice":
      return true;
    case "set":
      return String(pointer).endsWith("/-");
    case "remove":
      return LIST_POSITION.test(String(pointer));
    case "patch":
      return Array.isArray(patch) && patch.some(isUnrepeatableStep);
    default:
      return false;
  }
}

function isUnrepeatableStep(step: unknown): boolean {
  const { op, path } = fieldsOf(step);
  if (op === "add" || op === "remove") return LIST_POSITION.test(String(path));
  // A second move or copy reads what the first attempt left at its source.
  return op === "test" || op === "move" || op === "copy";
}

const fieldsOf = (value: unknown): Record<string, unknown> => (value ?? {}) as Record<string, unknown>;
