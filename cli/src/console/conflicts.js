// Conflicts side by side, each value with its author, its time and the command that keeps it.

import { collect, remembered } from "./api.js";
import { command } from "./command.js";
import { author, block, card, count, h, link, muted, pager, time } from "./dom.js";

const PAGE_ITEMS = 25;
/** A scalar of up to this many characters is shown in large type. */
const SHORT_VALUE = 40;

function keeping({ doc, pointer }, choice) {
  // An object or list is kept as it is, because writing its value again would replace it.
  const isScalar = "value" in choice && (choice.value === null || typeof choice.value !== "object");
  if (choice.shown && !isScalar) return ["resolve", "--", doc, pointer];
  if ("value" in choice) return ["resolve", "--", doc, pointer, JSON.stringify(choice.value)];
  return pointer ? ["patch", "--", doc, JSON.stringify([{ op: "remove", path: pointer }])] : ["rm", "--", doc];
}

/** The claimed time of a change. A change that was pruned, or is too far back to load, has none. */
async function timeOf(read, doc, change) {
  const page = change && (await remembered(`time ${doc} ${change}`, () => read(["history", doc], { changes: change })));
  return page?.items[0]?.claimed_time;
}

async function side({ space, read }, conflict, choice) {
  const when = await timeOf(read, conflict.doc, choice.change);
  const value = "value" in choice ? block(choice.value) : h("p", { class: "removed" }, conflict.pointer ? "Field removed" : "Document deleted");
  return card(
    h("div", { class: value.textContent.length <= SHORT_VALUE && "large" }, value),
    h("p", { class: "muted" },
      choice.shown && [h("strong", { class: "alive" }, "Reads return this"), " · "],
      author(choice),
      when && [" · ", time(when)]),
    command(space.id, keeping(conflict, choice), `keeps the value by ${author(choice)}`));
}

export async function conflicts(context) {
  const { route, read } = context;
  const page = await collect((after) => read(["conflicts"], { prefix: route.prefix, after }), route.after, PAGE_ITEMS);
  const sections = [];
  for (const conflict of page.items) {
    sections.push([
      h("h2", {},
        link(conflict.doc, { space: route.space, view: "documents", doc: conflict.doc, tab: "history" }),
        ` ${conflict.pointer}`),
      h("div", { class: "columns" }, await Promise.all(conflict.values.map((choice) => side(context, conflict, choice)))),
      conflict.more > 0 && muted(`${count(conflict.more, "more value")} not shown`),
    ]);
  }
  const title = sections.length ? count(sections.length, "conflict") : "No conflicts";
  return [
    h("h1", {}, title, route.prefix && ` under ${route.prefix}`, (page.next || route.after) && " on this page"),
    sections,
    pager(route, page.next),
  ];
}
