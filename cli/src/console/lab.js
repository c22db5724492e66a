// The lab's page: polls the API, and posts faults and writes to it.

import { exact, parameters } from "./api.js";
import { card, count, h, muted, show, time } from "./dom.js";
import { copies } from "./lab-copies.js";
import { map, posts } from "./lab-map.js";

const POLL_MS = 500;
/** The document that an empty lab suggests. */
const FIRST_NAME = "stock/tea";
/** The most groups that get a button of their own. */
const GROUP_BUTTONS_MAX = 6;

const element = (id) => document.getElementById(id);
const name = /** @type {HTMLInputElement} */ (element("name"));
const form = /** @type {HTMLFormElement} */ (element("write"));
const clicks = /** @type {HTMLFormElement} */ (element("clicks"));
const field = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/**
 * GETs a route, or POSTs a body to it.
 * @param {string} route
 * @param {string} [body]
 */
async function call(route, body) {
  const response = await fetch(`api/${route}`, { method: body ? "POST" : "GET", body }).catch(() => {
    throw new Error("The lab has stopped. `starling lab up` starts a new one, with a new URL.");
  });
  const answer = JSON.parse(await response.text(), exact);
  if (response.ok) return answer;
  throw new Error([answer.detail, answer.hint].filter(Boolean).join("; "));
}

/** @param {LabStatus} status */
function agreement({ agreed, agreement, assertions = [] }) {
  const failed = assertions.filter(({ state }) => state === "failed").length;
  const apart = agreement.length > 1 ? `${agreement.length} versions of the data` : "Waiting for nodes";
  const tone = !agreed ? "suspect" : failed ? "muted" : "alive";
  return [
    failed > 0 && [h("span", { class: "pill away" }, `${count(failed, "assertion")} failed`), " "],
    h("span", { class: `pill ${tone}` }, agreed ? `${count(agreement[0].length, "node")} in agreement` : apart),
  ];
}

/** @param {LabStatus} status */
function assertions({ assertions = [] }) {
  const results = { held: ["alive", "holds"], failed: ["away", "failed"], unchecked: ["muted", "not yet checked"] };
  const describe = ({ name, condition, state, failure = "", failed_at: at = "" }) => [
    h("p", {}, h("strong", {}, name, ": ", h("span", { class: results[state][0] }, results[state][1])), " ", h("code", {}, condition)),
    failure && h("p", { class: "error" }, time(at), `: ${failure}`),
  ];
  const isWaiting = assertions.some(({ state }) => state === "unchecked");
  const note = isWaiting && muted("An assertion is checked once it meets a document in its time. Only `lab run` reaches the end.");
  return assertions.length > 0 && card(h("h2", {}, "Assertions"), assertions.map(describe), note);
}

/** @param {LabStatus} status */
function actions({ nodes, links }) {
  const groups = [...new Set(nodes.map((node) => node.group))];
  const isolate = (group) => {
    const others = groups.filter((other) => other !== group);
    return h("button", posts("cut", others.map((b) => ({ a: group, b }))), `Isolate ${group}`);
  };
  return [
    groups.length === 2 && h("button", posts("cut", { a: groups[0], b: groups[1] }), `Cut ${groups[0]} from ${groups[1]}`),
    groups.length > 2 && groups.slice(0, GROUP_BUTTONS_MAX).map(isolate),
    h("button", { ...posts("heal", {}), disabled: links.every((link) => link.state === "up") && "" }, "Heal all"),
  ];
}

/** @type {LabStatus | undefined} */
let shown;

/** The map's controls hold the chosen actions, so it must not wait for the next answer. */
function drawMap() {
  const chosen = Object.fromEntries([...new FormData(clicks)].map(([key, value]) => [key, String(value)]));
  if (shown) show(element("map"), map(shown, chosen));
}

/** Counts refreshes, so that a slow one does not replace a newer one's result. */
let [started, drawn] = [0, 0];

async function refresh() {
  const turn = ++started;
  try {
    const [status, names] = await Promise.all([call("status"), call("documents")]);
    if (!drawn && !name.value) name.value = names.items[0] ?? FIRST_NAME;
    const view = name.value && await call(`document?name=${encodeURIComponent(name.value)}`).then(
      ({ items }) => copies(status, items),
      (error) => h("p", { class: "error" }, error.message),
    );
    if (turn < drawn) return;
    drawn = turn;
    show(element("scenario"), `${count(status.nodes.length, "node")}, space ${status.space}`);
    show(element("agreement"), agreement(status));
    show(element("actions"), actions(status));
    shown = status;
    drawMap();
    show(element("failed"), status.nodes.map(({ name, error }) => error && h("p", {}, `${name} ${error}`)));
    show(element("assertions"), assertions(status));
    show(element("names"), names.items.map((value) => h("option", { value })));
    show(field("node"), status.nodes.map((node) => h("option", { value: node.name }, node.name)));
    show(element("copies"), view);
    show(element("alert"), status.error);
  } catch (error) {
    show(element("alert"), error.message);
  }
}

/** @param {Event} event */
async function activate(event) {
  const control = /** @type {HTMLElement} */ (/** @type {Element} */ (event.target).closest("[data-route]"));
  if (!control) return;
  event.preventDefault();
  try {
    for (const body of [JSON.parse(control.dataset.body)].flat()) await call(control.dataset.route, JSON.stringify(body));
    show(element("fault"));
  } catch (error) {
    show(element("fault"), error.message);
  }
  await refresh();
}

/** Enables the inputs that the chosen operation takes. */
function adaptForm() {
  field("pointer").disabled = ["put", "delete"].includes(field("op").value);
  field("value").disabled = ["remove", "delete"].includes(field("op").value);
}

function edit() {
  const [op, pointer, value] = [field("op").value, field("pointer"), field("value")];
  const place = pointer.disabled ? { op } : { op, pointer: pointer.value };
  try {
    return value.disabled ? place : { ...place, [op === "increment" ? "by" : "value"]: JSON.parse(value.value, exact) };
  } catch {
    throw new Error('The value is not JSON. Put text in double quotes, as in "green".');
  }
}

/** @param {Event} event */
async function write(event) {
  event.preventDefault();
  const node = field("node").value;
  try {
    const { changed } = await call("write", JSON.stringify({ node, doc: name.value, ...edit() }));
    show(element("written"), h("span", { class: "muted" }, changed ? `Written on ${node}.` : `Nothing changed on ${node}.`));
  } catch (error) {
    show(element("written"), h("span", { class: "error" }, error.message));
  }
  await refresh();
}

document.addEventListener("click", activate);
element("map").addEventListener("keydown", (event) => ["Enter", " "].includes(event.key) && activate(event));
form.addEventListener("submit", write);
field("op").addEventListener("change", adaptForm);
clicks.addEventListener("change", drawMap);
// The second click of a double click must not write again.
form.querySelector("button").addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
// The URL keeps the document across a reload.
name.value ||= new URLSearchParams(location.hash.slice(1)).get("doc") ?? "";
name.addEventListener("input", () => history.replaceState(null, "", `#${parameters({ doc: name.value })}`));
name.addEventListener("change", refresh);
// Enter in this input chooses a document, and must not write to it.
name.addEventListener("keydown", (event) => event.key === "Enter" && event.preventDefault());
adaptForm();
for (;;) {
  if (!document.hidden) await refresh();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
