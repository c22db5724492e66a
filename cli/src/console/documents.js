// One document's value, history, diff and blame.

import { edits, origin } from "./changes.js";
import { author, block, BLOCK_CHARACTERS, card, clip, command, count, h, inline, link, muted, pager, table, time } from "./dom.js";
import { folders, trail } from "./folders.js";

const PAGE_ITEMS = 50;
const DIFFERENCES_SHOWN = 1000;
/** Characters of the list of pointers that have conflicts. */
const PLACES_SHOWN = 300;

const step = (key) => `/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`;

/** Lays out a value as `block` does, with a mark on each field that has a conflict. */
function marked(value, pointer, conflicts, mark, indent = "") {
  const inside = conflicts.filter((conflict) => conflict.pointer.startsWith(`${pointer}/`));
  const isContainer = value !== null && typeof value === "object" && !JSON.isRawJSON?.(value);
  if (!inside.length || !isContainer) return JSON.stringify(value, null, 2).replaceAll("\n", `\n${indent}`);
  const [open, close] = Array.isArray(value) ? "[]" : "{}";
  const fields = Object.entries(value).map(([key, child], index, all) => {
    const at = pointer + step(key);
    const field = [open === "{" && `${JSON.stringify(key)}: `, marked(child, at, inside, mark, `${indent}  `)];
    const isInConflict = inside.some((conflict) => conflict.pointer === at);
    return [`\n${indent}  `, isInConflict ? h("mark", {}, field) : field, index < all.length - 1 && ",", isInConflict && mark("conflict")];
  });
  return [open, fields, `\n${indent}${close}`];
}

async function value({ route, read }) {
  if (route.at) {
    return card(muted(`As of change ${route.at.slice(0, 12)}`), block(await read(["docs", route.doc], { at: route.at })));
  }
  const found = await read(["docs", route.doc]);
  const conflicts = await read(["conflicts", route.doc]).then(({ items }) => items, (error) => {
    // An expiring entry has a value, but no list of conflicts.
    if (error.lost || !error.status) throw error;
    return [];
  });
  if (!conflicts.length) return card(block(found));
  const mark = (text) => [" ", h("span", { class: "mark" }, link(text, { space: route.space, view: "conflicts", prefix: route.doc }))];
  // The list also covers what has no field to mark: a deletion of the document, or a value too large to show whole.
  const places = conflicts.map(({ pointer }) => pointer || "the whole document").join(", ");
  return card(
    h("p", {}, mark(count(conflicts.length, "conflict")), " at ", h("code", {}, clip(places, PLACES_SHOWN))),
    JSON.stringify(found, null, 2).length > BLOCK_CHARACTERS ? block(found) : h("pre", {}, marked(found, "", conflicts, mark)));
}

async function history({ route, view }, base) {
  const page = await view("history", { doc: route.doc, after: route.after });
  /** @param {Change} item */
  const versions = ({ change, rests_on: parents = [] }) =>
    h("nav", { "aria-label": "Versions" },
      link(h("code", {}, change.slice(0, 12)), { ...base, at: change }),
      parents.length > 0 && link("Diff", { ...base, tab: "diff", from: parents.join(), to: change }),
      link("Diff to now", { ...base, tab: "diff", from: change }));
  const rows = page.items.map((item) => [
    origin(item),
    [versions(item), edits(item), item.unit && muted(`part of the bulk write ${item.unit}`)],
    command(item.undo, "undoes this change"),
  ]);
  return [
    table(["Time and author", "Change", "Undo"], rows, "No changes.", "changes"),
    page.pruned && muted("Earlier changes were pruned or erased."),
    pager(route, page.next),
  ];
}

async function diff({ route, read }) {
  const { patch } = await read(["diff", route.doc], { from: route.from, to: route.to });
  const rows = patch.slice(0, DIFFERENCES_SHOWN).map((step) => [
    h("code", {}, step.path),
    "before" in step && h("div", { class: "removed" }, block(step.before)),
    "value" in step && h("div", { class: "added" }, block(step.value)),
  ]);
  return [
    h("h2", {}, `From ${route.from.slice(0, 12)} to ${route.to?.slice(0, 12) ?? "now"}`),
    table(["Pointer", "Before", "After"], rows, "No differences."),
    patch.length > rows.length && muted(`\`starling diff\` shows ${patch.length - rows.length} more.`),
  ];
}

async function blame({ route, read }, base) {
  const page = await read(["blame", route.doc], { skip: route.after, limit: PAGE_ITEMS });
  const rows = page.items.map((item) => [
    h("code", {}, item.pointer),
    [inline(item.value), item.hidden?.map((other) => h("p", { class: "muted" }, "hides ", inline(other.value), ` by ${author(other)}`))],
    [author(item), (page.attested ?? []).includes(item.change) && muted("attested by a keeper")],
    time(item.claimed_time),
    link(h("code", {}, item.change.slice(0, 12)), { ...base, at: item.change }),
  ]);
  return [table(["Pointer", "Value", "Author", "Claimed time", "Change"], rows, "No values.", "folders"), pager(route, page.next)];
}

const TABS = { value, history, diff, blame };

export async function documents(context) {
  const { space, view, doc, entry, tab: asked } = context.route;
  if (!doc) return folders(context);
  const base = { space, view, doc };
  const tab = Object.hasOwn(TABS, asked) ? asked : "value";
  const tabLink = (name) => link(name, { ...base, tab: name.toLowerCase() }, name.toLowerCase() === tab);
  // A deleted document has no value, but its history must stay within reach.
  const content = await TABS[tab](context, base).catch((error) => {
    if (error.status !== 404) throw error;
    return card(muted(error.message));
  });
  const tabs = h("nav", { "aria-label": "Document" }, ["Value", "History", "Blame"].map(tabLink));
  return [h("h1", {}, trail(space, doc)), entry ? muted("An expiring entry has no history.") : tabs, content];
}
