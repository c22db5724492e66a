// Shows one document on every node: a row for each field, and a column for each node.

import { count, h, inline, muted } from "./dom.js";
import { version } from "./lab-map.js";

const ROWS_MAX = 200;
/** With more nodes, those that show the same share a column. */
const COLUMNS_MAX = 6;

/**
 * Lists the scalars and empty containers of a value, each with its JSON pointer.
 * @param {any} value
 * @returns {[string, unknown][]}
 */
function fields(value, pointer = "") {
  const members = value !== null && typeof value === "object" && !JSON.isRawJSON?.(value) ? Object.entries(value) : [];
  if (!members.length) return [[pointer, value]];
  // A counter or a text is one field, although JSON shows it as an object.
  if (members.length === 1 && ["$counter", "$text"].includes(members[0][0])) return [[pointer, members[0][1]]];
  return members.flatMap(([key, member]) => fields(member, `${pointer}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`));
}

/**
 * The most frequent text, or the first of those.
 * @param {(string | undefined)[]} texts
 */
function usual(texts) {
  const frequency = (text) => texts.filter((other) => other === text).length;
  return texts.reduce((best, text) => (frequency(text) > frequency(best) ? text : best));
}

/**
 * @param {string} pointer
 * @param {(LabCopy & { fields: Map<string, unknown> })[]} copies
 * @param {(LabCopy & { fields: Map<string, unknown> })[][]} columns
 */
function row(pointer, copies, columns) {
  const text = (copy) => JSON.stringify(copy.fields.get(pointer));
  const common = usual(copies.filter((copy) => !copy.error).map(text));
  const cells = columns.map(([copy]) => {
    if (copy.error) return h("td", {});
    const conflict = copy.conflicts?.find((conflict) => conflict.pointer === pointer);
    const others = conflict?.values.filter((other) => !other.shown) ?? [];
    const marks = [text(copy) !== common && "differs", conflict && "conflict"].filter(Boolean).join(" ");
    return h("td", { class: marks || false, title: marks || false },
      inline(copy.fields.get(pointer), 60) || h("span", { class: "muted" }, conflict ? "…" : "absent"),
      others.map((other) => h("small", {}, "or ", inline(other.value, 60) || "removed", ` by ${other.author_name ?? "another node"}`)));
  });
  return h("tr", {}, h("th", { scope: "row" }, h("code", {}, pointer || "(document)")), cells);
}

/**
 * @param {LabStatus} status
 * @param {LabCopy[]} items
 */
export function copies(status, items) {
  if (items.every((copy) => copy.error)) return muted("No node is running.");
  const copies = items.map((copy) => ({ ...copy, fields: new Map(copy.value ? fields(copy.value) : []) }));
  const own = (copy) => [...copy.fields.keys(), ...(copy.conflicts ?? []).map((conflict) => conflict.pointer)];
  const pointers = [...new Set(copies.flatMap(own))].sort(new Intl.Collator("en", { numeric: true }).compare);
  if (!pointers.length) return muted("No running node has this document. Write to it below.");
  /** @param {LabCopy} copy */
  const shows = ({ node, value, conflicts, error }) =>
    copies.length > COLUMNS_MAX && !error ? JSON.stringify([version(status, node), value, conflicts]) : node;
  const columns = [...new Set(copies.map(shows))].map((shown) => copies.filter((copy) => shows(copy) === shown));
  /** @param {LabCopy[]} column */
  const heading = ([{ node, error }, ...others]) => {
    const own = version(status, node);
    return h("th", { scope: "col" }, own && h("span", { class: `badge ${own.colour}` }, own.letter), node,
      others.length > 0 && h("small", { title: others.map((other) => other.node).join(", ") }, `and ${others.length} more`),
      error && h("small", { title: error }, status.nodes.find(({ name }) => name === node).state.replace("running", "no answer")));
  };
  return [
    h("table", {},
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Field"), columns.map(heading))),
      h("tbody", {}, pointers.slice(0, ROWS_MAX).map((pointer) => row(pointer, copies, columns)))),
    pointers.length > ROWS_MAX && muted(`Showing ${ROWS_MAX} of ${count(pointers.length, "field")}.`),
    h("p", { class: "muted" },
      h("span", { class: "key differs" }, "differs"), "from most nodes; ",
      h("span", { class: "key conflict" }, "conflict"), "between concurrent writes"),
  ];
}
