// Conflicts side by side, each value with its author, its time and the command that keeps it.

import { remembered } from "./api.js";
import { author, block, card, command, count, h, link, muted, pager, time } from "./dom.js";

/** A scalar of up to this many characters is shown in large type. */
const SHORT_VALUE = 40;
const LINES_SHOWN = 200;

/** The claimed time of a change. A change that was pruned, or is too far back to load, has none. */
async function timeOf(read, doc, change) {
  const page = change && (await remembered(`time ${doc} ${change}`, () => read(["history", doc], { changes: change })));
  return page?.items[0]?.claimed_time;
}

/** A text or a bundle shows only the lines that differ. */
function valueOf(conflict, choice) {
  if (choice.lines.length) {
    const lines = choice.lines.slice(0, LINES_SHOWN).map(({ text, differs }) => [differs ? h("mark", {}, text) : text, "\n"]);
    return [h("pre", {}, lines), choice.lines.length > LINES_SHOWN && muted("`starling conflicts` shows the other lines.")];
  }
  return "value" in choice ? block(choice.value) : h("p", { class: "removed" }, conflict.pointer ? "Field removed" : "Document deleted");
}

/** A long value is passed to its command in a file. */
function download(value) {
  const href = `data:application/octet-stream,${encodeURIComponent(JSON.stringify(value))}`;
  return h("p", {}, h("a", { href, download: "FILE" }, "Save the value as FILE"), ", and run this in the same directory:");
}

async function side({ read }, conflict, choice) {
  const when = await timeOf(read, conflict.doc, choice.change);
  const value = h("div", {}, valueOf(conflict, choice));
  value.classList.toggle("large", value.textContent.length <= SHORT_VALUE && !choice.lines.length);
  return card(
    value,
    h("p", { class: "muted" },
      choice.shown && [h("strong", { class: "alive" }, "Reads return this"), " · "],
      author(choice),
      when && [" · ", time(when)]),
    choice.needs_file && download(choice.value),
    choice.command && command(choice.command, `keeps the value by ${author(choice)}`));
}

/** @param {Context} context */
export async function conflicts(context) {
  const { route, view } = context;
  const page = await view("conflicts", { prefix: route.prefix, after: route.after, skip: route.skip });
  const section = async (conflict) => [
    h("h2", {}, link(conflict.doc, { space: route.space, view: "documents", doc: conflict.doc, tab: "history" }), ` ${conflict.pointer}`),
    h("div", { class: "columns" }, await Promise.all(conflict.values.map((choice) => side(context, conflict, choice)))),
    !conflict.values[0]?.command && muted("Resolve the earlier conflicts of this document first, because they can move this place."),
    conflict.more > 0 && muted(`${count(conflict.more, "more value")} not shown`),
  ];
  const title = page.items.length ? count(page.items.length, "conflict") : "No conflicts";
  return [
    h("h1", {}, title, route.prefix && ` under ${route.prefix}`, (page.next || route.after || route.skip) && " on this page"),
    await Promise.all(page.items.map(section)),
    pager(route, page.next),
  ];
}
