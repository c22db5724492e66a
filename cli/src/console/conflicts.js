// Conflicts side by side, each value with the command that keeps it.

import { collect } from "./api.js";
import { author, block, card, clip, count, h, link, muted, pager } from "./dom.js";

const PAGE_ITEMS = 25;
const COMMAND_SHOWN = 2000;

/** Quotes a shell word. Control and invisible characters are escaped, because a terminal would act on them. */
function quote(word) {
  if (/^[\w/.:-]+$/.test(word)) return word;
  if (!/\p{C}/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const octal = (byte) => `\\${byte.toString(8).padStart(3, "0")}`;
  return `$'${word.replace(/[\p{C}'\\!]/gu, (text) => [...new TextEncoder().encode(text)].map(octal).join(""))}'`;
}

function command(space, { doc, pointer }, choice) {
  const line = (verb, ...words) => `starling ${verb} --space ${space.slice(0, 12)} -- ${words.map(quote).join(" ")}`;
  // An object or list is kept as it is, because writing its value again would replace it.
  const isScalar = "value" in choice && (choice.value === null || typeof choice.value !== "object");
  if (choice.shown && !isScalar) return line("resolve", doc, pointer);
  if ("value" in choice) return line("resolve", doc, pointer, JSON.stringify(choice.value));
  return line("rm", doc);
}

function side(space, conflict, choice) {
  const text = command(space, conflict, choice);
  return card(
    h("h2", {}, author(choice), choice.shown && h("span", { class: "alive" }, " · reads return this")),
    "value" in choice ? block(choice.value) : muted("deleted"),
    h("div", { class: "command" },
      h("code", {}, clip(text, COMMAND_SHOWN)),
      h("button", { "data-copy": text, "aria-label": `Copy the command that keeps the value by ${author(choice)}` }, "Copy")));
}

export async function conflicts({ route, read }) {
  const page = await collect((after) => read(["conflicts"], { after }), route.after, PAGE_ITEMS);
  const sections = page.items.map((conflict) => [
    h("h2", {},
      link(conflict.doc, { space: route.space, view: "documents", doc: conflict.doc, tab: "history" }),
      ` ${conflict.pointer}`),
    h("div", { class: "columns" }, conflict.values.map((choice) => side(route.space, conflict, choice))),
    conflict.more > 0 && muted(`${count(conflict.more, "more value")} not shown`),
  ]);
  const title = sections.length ? count(sections.length, "conflict") : "No conflicts";
  return [h("h1", {}, title, (page.next || route.after) && " on this page"), sections, pager(route, page.next)];
}
