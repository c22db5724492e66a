// The latest changes in a space, each with the command that undoes it.

import { remembered } from "./api.js";
import { author, clip, command, count, h, link, muted, pager, table, time } from "./dom.js";

const EDITS_SHOWN = 5;
const EDIT_CHARACTERS = 200;
const NAMES_SHOWN = 3;
/** Requests that count the documents of a bulk write. Each covers up to 1,000 documents of the space. */
const COUNT_PAGES = 3;

/**
 * The time and author of a change, and its marks.
 * @param {Change} change
 */
export const origin = (change) => [
  time(change.claimed_time),
  h("div", {}, author(change)),
  change.token && muted(`token ${change.token}`),
  (change.concurrent || change.wins) && h("div", { class: "suspect" }, [change.concurrent && "concurrent", change.wins && "--wins"].filter(Boolean).join(", ")),
];

/** @param {Change} change */
export const edits = ({ did = [], lost = [], message }) => [
  did.slice(0, EDITS_SHOWN).map((line) => h("div", {}, h("code", {}, clip(line, EDIT_CHARACTERS)))),
  did.length > EDITS_SHOWN && muted(`and ${did.length - EDITS_SHOWN} more`),
  lost.map((line) => h("div", { class: "removed" }, line)),
  message && h("q", {}, message),
];

/**
 * The documents of a bulk write, which later changes may have pushed off the list. `isAll` is false if there may be more.
 * @param {Context} context
 * @param {Change} change
 */
async function documentsOf({ space, read }, { unit, docs, change }) {
  const found = await remembered(`unit ${space.id} ${unit} ${change} ${docs.length}`, async () => {
    const names = [];
    for (let pages = 0, after; pages < COUNT_PAGES; pages++) {
      const page = await read(["history"], { unit, per_document: 1, after });
      names.push(...page.items.map(({ doc }) => doc));
      after = page.next;
      if (!after) return { names, isAll: true };
    }
    return { names, isAll: false };
  });
  return { names: [...new Set([...docs, ...(found?.names ?? [])])], isAll: found?.isAll };
}

/**
 * @param {Context} context
 * @param {Change} change
 */
async function row(context, change) {
  const history = (doc) => h("div", {}, link(doc, { space: context.space.id, view: "documents", doc, tab: "history" }));
  if (!change.unit) return [origin(change), [history(change.doc), edits(change)], command(change.undo, "undoes this change")];
  const { names, isAll } = await documentsOf(context, change);
  const size = muted(`Bulk write of ${isAll ? "" : "at least "}${count(names.length, "document")}`);
  return [origin(change), [names.slice(0, NAMES_SHOWN).map(history), size, edits(change)], command(change.undo, "undoes this whole bulk write")];
}

/** @param {Context} context */
export async function changes(context) {
  const { route, view } = context;
  let page = await view("changes", { after: route.after, shown: route.shown });
  // The rest of a large bulk write is passed over once, and not at each refresh.
  while (!page.items.length && page.next) {
    Object.assign(route, page.next);
    page = await view("changes", page.next);
  }
  return [
    h("h1", {}, "Recent changes"),
    muted("Up to five changes to each of the documents that changed last on this node. A document's history has the others. " +
      "An undo keeps later edits. Add --dry-run to preview it."),
    table(["Time and author", "Change", "Undo"], await Promise.all(page.items.map((change) => row(context, change))), "No changes.", "changes"),
    pager(route, page.next),
  ];
}
