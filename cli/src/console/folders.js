// The document list. Names are grouped into folders at each slash, except in a search by value.

import { collect, remembered } from "./api.js";
import { age, count, h, inline, link, pager, table, time } from "./dom.js";

const PAGE_ROWS = 50;
/** The highest code point. A folder's name with it sorts after the folder's contents. */
const LAST = "\u{10FFFF}";

/**
 * Lists what lies directly under a prefix. It skips over each folder, so that a folder's size costs nothing.
 * @param {(after: string, limit: number) => Promise<Page<Listed>>} list
 * @param {string} prefix
 * @param {string} [after]
 */
async function browse(list, prefix, after) {
  /** @type {Row[]} */
  const items = [];
  let limit = PAGE_ROWS;
  do {
    const page = await list(after, Math.min(limit, PAGE_ROWS - items.length));
    for (const item of page.items) {
      const folder = item.name.slice(0, item.name.indexOf("/", prefix.length) + 1);
      if (!folder) items.push(item);
      else if (folder !== items.at(-1)?.folder) items.push({ folder });
    }
    const folder = items.at(-1)?.folder;
    const skips = folder && page.next?.startsWith(folder) && !page.next.startsWith(folder + LAST);
    after = skips ? folder + LAST : page.next;
    // Folders tend to follow folders, and one name is enough to find each.
    limit = skips ? 1 : PAGE_ROWS;
  } while (after && items.length < PAGE_ROWS);
  return { items, next: after };
}

/**
 * @param {Context} context
 * @param {Row} row
 */
async function conflictMark({ space, read }, { name, heads, changes }) {
  if (changes < 2) return false;
  const found = await remembered(`conflicts ${name} ${heads}`, async () => (await read(["conflicts", name])).items.length);
  const route = { space: space.id, view: "conflicts", prefix: name };
  return found > 0 && [" ", h("span", { class: "mark" }, link(count(found, "conflict"), route))];
}

/**
 * Links to the folders above a prefix.
 * @param {string} space
 * @param {string} prefix
 */
export function trail(space, prefix) {
  const ends = [...prefix.matchAll(/\//g)].map(({ index }) => index + 1);
  const step = (end, index) =>
    link(prefix.slice(ends[index - 1] ?? 0, end), { space, view: "documents", prefix: prefix.slice(0, end) });
  return [ends.map(step), prefix.slice(ends.at(-1) ?? 0)];
}

/** @param {Context} context */
export async function folders(context) {
  const { route, space, read } = context;
  const { prefix = "", where } = route;
  const list = (after, limit) => read(["docs"], { prefix, where, values: true, entries: true, after, limit });
  const [page, members] = await Promise.all([
    where ? collect(list, route.after, PAGE_ROWS) : browse(list, prefix, route.after),
    read(["members"]),
  ]);
  const names = new Map(members.items.map(({ key, name }) => [key, name]));
  const base = { space: space.id, view: "documents" };
  const short = (name) => (where ? name : name.slice(prefix.lastIndexOf("/") + 1) || name);
  const row = async (item) => {
    if (item.folder) return [h("strong", { class: "folder" }, link(short(item.folder), { ...base, prefix: item.folder }))];
    return [
      [link(short(item.name), { ...base, doc: item.name, entry: Boolean(item.ttl_ms) }), await conflictMark(context, item)],
      inline(item.value, 80),
      names.get(item.author) ?? item.author?.slice(0, 12),
      time(item.modified),
      item.ttl_ms ? `expires in ${age(item.expires_in_ms)}` : count(item.changes, "change"),
    ];
  };
  const empty = prefix || where ? "Nothing matches." : "No documents yet. Write one with `starling put`.";
  const total = count(space.documents, "document");
  return [
    h("h1", {}, prefix ? [link("Documents", base), " › ", trail(space.id, prefix)] : [where && "Search in ", total]),
    table(["Name", "Value", "Author", "Modified", "History"], await Promise.all(page.items.map(row)), empty, "folders"),
    pager(route, page.next),
  ];
}
