// The latest changes in a space, each with the command that undoes it.

import { collect } from "./api.js";
import { command } from "./command.js";
import { author, count, h, inline, link, muted, pager, table, time } from "./dom.js";

const PAGE_CHANGES = 50;
const CHANGES_PER_DOCUMENT = 5;
const EDITS_SHOWN = 5;
const NAMES_SHOWN = 3;

/** @param {Partial<Change>} change */
export function edits({ deletes, did = [], more = 0 }) {
  if (deletes) return h("div", {}, "deleted the document");
  const line = ({ op, pointer, value, by, text, characters }) =>
    h("div", {}, `${op} `, h("code", {}, pointer), " ", inline(by ?? text ?? characters ?? value));
  const hidden = more + Math.max(0, did.length - EDITS_SHOWN);
  return [did.slice(0, EDITS_SHOWN).map(line), hidden > 0 && muted(`and ${hidden} more`)];
}

/**
 * Groups the changes of each bulk write, newest first. Several authors can state one unit; each gets a row.
 * @param {Change[]} items
 */
function writes(items) {
  const groups = new Map();
  for (const item of items.toSorted((a, b) => (b.claimed_time ?? "").localeCompare(a.claimed_time ?? ""))) {
    const key = item.unit ? `${item.author} ${item.unit}` : item.change;
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return [...groups.values()];
}

/**
 * @param {string} space
 * @param {Change[]} group
 * @param {boolean} isPartial True if other pages may have more of a bulk write.
 */
function row(space, group, isPartial) {
  const [first] = group;
  const history = (doc) => h("div", {}, link(doc, { space, view: "documents", doc, tab: "history" }));
  const names = [...new Set(group.map(({ doc }) => doc))];
  const size = `${isPartial ? "at least " : ""}${count(names.length, "document")}`;
  const undo = first.unit
    ? command(space, ["undo", first.unit], "undoes this whole bulk write")
    : command(space, ["undo", `--doc=${first.doc}`, first.change.slice(0, 12)], "undoes this change");
  return [
    [time(first.claimed_time), h("div", {}, author(first)), first.token && muted(`token ${first.token}`)],
    [
      names.slice(0, NAMES_SHOWN).map(history),
      group.length === 1 && edits(first),
      first.unit && muted(`Bulk write of ${size}`),
      first.message && h("q", {}, first.message),
    ],
    undo,
  ];
}

/** @param {Context} context */
export async function changes({ route, read }) {
  const query = { per_document: CHANGES_PER_DOCUMENT, limit: PAGE_CHANGES + CHANGES_PER_DOCUMENT };
  const page = await collect((after) => read(["history"], { ...query, after }), route.after, PAGE_CHANGES);
  const rows = writes(page.items).map((group) => row(route.space, group, Boolean(page.next || route.after)));
  return [
    h("h1", {}, "Recent changes"),
    muted(`Up to ${CHANGES_PER_DOCUMENT} changes to each of the documents that changed last on this node. ` +
      "An undo keeps later edits. Add --dry-run to preview it."),
    table(["Time and author", "Change", "Undo"], rows, "No changes yet.", "changes"),
    pager(route, page.next),
  ];
}
