// Shows one document on every node: a row for each field, and a column for each node.

import { clip, count, h, muted } from "./dom.js";
import { version } from "./lab-map.js";

const ROWS_MAX = 200;
/** With more nodes, those that show the same share a column. */
const COLUMNS_MAX = 6;

/** Characters of a value that a cell shows, and how many of them precede its first difference. */
const [CELL_CHARACTERS, LEAD] = [60, 15];
const [LIST, MAP] = ["[…]", "{…}"];

/**
 * Lists the text of each part of a value, by its JSON pointer.
 * @param {any} value
 * @returns {[string, string][]}
 */
function fields(value, pointer = "") {
  const members = value !== null && typeof value === "object" && !JSON.isRawJSON?.(value) ? Object.entries(value) : [];
  // A special form, such as a counter, is one field although JSON shows it as an object.
  if (!members.length || (members.length === 1 && /^\$(counter|text|time|bytes)$/.test(members[0][0]))) return [[pointer, JSON.stringify(value)]];
  const inner = members.flatMap(([key, member]) => fields(member, `${pointer}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`));
  return [[pointer, Array.isArray(value) ? LIST : MAP], ...inner];
}

/**
 * The part of a long text at which it departs from the most similar of the `others`.
 * @param {string} text
 * @param {string[]} others
 */
function excerpt(text, others) {
  const shared = (other) => text.split("").findIndex((unit, at) => unit !== other[at]);
  const departs = Math.max(0, ...others.filter((other) => other !== text).map((other) => (other.startsWith(text) ? text.length : shared(other))));
  const start = text.length > CELL_CHARACTERS && departs > CELL_CHARACTERS - LEAD ? departs - LEAD : 0;
  // A counter's JSON would wrap inside its number.
  const counter = /^\{"\$counter":(-?\d+)\}$/.exec(text);
  return h("code", {}, counter ? `counter ${counter[1]}` : [start > 0 && "…", clip(text.slice(start), CELL_CHARACTERS)]);
}

/**
 * @param {string} pointer
 * @param {(LabCopy & { fields: Map<string, string> })[]} copies
 * @param {(LabCopy & { fields: Map<string, string> })[][]} columns
 */
function row(pointer, copies, columns) {
  const conflictOf = (copy) => copy.conflicts?.find((conflict) => conflict.pointer === pointer);
  const texts = copies.filter((copy) => !copy.error).map((copy) => copy.fields.get(pointer));
  const rivals = copies.flatMap((copy) => conflictOf(copy)?.values ?? []).map(({ value }) => JSON.stringify(value));
  const all = [...new Set([...texts, ...rivals])].filter(Boolean);
  // The rows below show how two lists or two maps differ.
  if (!rivals.length && all.length === 1 && [LIST, MAP].includes(all[0])) return [];
  const cells = columns.map(([copy]) => {
    if (copy.error) return h("td", {});
    const [text, conflict] = [copy.fields.get(pointer), conflictOf(copy)];
    const isUsual = 2 * texts.filter((other) => other === text).length > texts.length;
    const marks = [!isUsual && "differs", conflict && "conflict"].filter(Boolean).join(" ");
    const hidden = (other) =>
      h("small", {}, "or ", "value" in other ? excerpt(JSON.stringify(other.value), all) : "removed", ` by ${other.author_name ?? "another node"}`);
    return h("td", { class: marks || false, title: marks || false },
      text ? excerpt(text, all) : h("span", { class: "muted" }, "absent"),
      conflict?.values.filter((other) => !other.shown).map(hidden));
  });
  return [h("tr", {}, h("th", { scope: "row" }, h("code", {}, pointer || "(document)")), cells)];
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
  const heading = ([{ node, error, entry }, ...others]) => {
    const own = version(status, node);
    return h("th", { scope: "col" }, own && h("span", { class: `badge ${own.colour}` }, own.letter), node,
      others.length > 0 && h("small", { title: others.map((other) => other.node).join(", ") }, `and ${others.length} more`),
      entry && h("small", {}, "expiring entry"),
      error && h("small", { title: error }, status.nodes.find(({ name }) => name === node).state.replace("running", "no answer")));
  };
  // The fields that differ must be among those that are shown.
  const rows = pointers.flatMap((pointer) => row(pointer, copies, columns));
  if (rows.length > ROWS_MAX) rows.sort((a, b) => Number(!a.querySelector("td[class]")) - Number(!b.querySelector("td[class]")));
  return [
    h("table", {},
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Field"), columns.map(heading))),
      h("tbody", {}, rows.slice(0, ROWS_MAX))),
    rows.length > ROWS_MAX && muted(`Showing ${ROWS_MAX} of ${count(rows.length, "field")}, those that differ first.`),
    h("p", { class: "muted" },
      h("span", { class: "key differs" }, "differs"), "between nodes; ",
      h("span", { class: "key conflict" }, "conflict"), "between concurrent writes"),
  ];
}
