// Parses Server-Sent Events.

export type Fields = Partial<Record<string, string>>;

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
