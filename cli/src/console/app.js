// Routing and refreshing. The route is the URL's fragment, so every view can be linked and Back works.

import { get, parameters } from "./api.js";
import { changes } from "./changes.js";
import { conflicts } from "./conflicts.js";
import { documents } from "./documents.js";
import { age, card, count, h, link, muted, show } from "./dom.js";
import { fleet } from "./fleet.js";
import { charter, members } from "./members.js";

const VIEWS = { fleet, members, documents, changes, conflicts, charter };
/** With more spaces than this, the console opens on the fleet page. */
const FLEET_SPACES = 2;
const SYNCS_SHOWN = 3;
const REFRESH_MS = 1000;
const STATUS_TIMEOUT_MS = 8000;
/** After a slow view, rest this many times as long, so that an open tab does not keep the node busy. */
const REST_FACTOR = 9;

/** @type {(id: string) => any} */
const byId = (id) => document.getElementById(id);
const byName = (a, b) => a.name.localeCompare(b.name, "en", { numeric: true });
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const search = byId("search");
let spaces = null;
let viewing = new AbortController();

/** @returns {Route} */
function currentRoute() {
  const route = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  const space = spaces?.find(({ id }) => id === route.space) ?? spaces?.[0];
  const start = spaces?.length > FLEET_SPACES && !route.space ? "fleet" : "members";
  return { ...route, space: space?.id, view: Object.hasOwn(VIEWS, route.view) ? route.view : start };
}

const warning = ({ code, message, why, command }) =>
  h("details", { class: "card warning" },
    h("summary", {}, h("strong", { class: "suspect" }, `${code}: `), message),
    h("p", {}, why),
    h("p", {}, "next: ", h("code", {}, command)));

function firstSync({ space, changes, total, left_ms: left }, all) {
  const title = `First sync of ${all.find(({ id }) => id === space)?.name ?? space}`;
  const amount = total === undefined ? "waiting for a member" : `${changes.toLocaleString("en")} of ${count(total, "change")}`;
  return card(
    h("p", {}, h("strong", {}, `${title}: `), amount, left >= 0 && `, about ${age(Math.max(left, 1000))} left`),
    total > 0 && h("progress", { max: total, value: changes, "aria-label": title }));
}

async function refreshStatus() {
  const signal = AbortSignal.timeout(STATUS_TIMEOUT_MS);
  const status = await get(["status"], {}, signal).catch(async (error) => {
    // A token that is limited to one space cannot read the node's status.
    if (error.status !== 403) throw error;
    return { spaces: (await get(["spaces"], {}, signal)).items, warnings: [] };
  });
  document.title = status.name ? `${status.name} · Starling` : "Starling";
  show(byId("node"), status.name && `${status.name} · ${status.version}`);
  const warnings = status.warnings.map(warning);
  warnings.forEach((item, index) => (item.open = byId("warnings").children[index]?.open));
  show(byId("warnings"), warnings);
  const syncs = status.first_syncs ?? [];
  const more = syncs.length > SYNCS_SHOWN && muted(`First sync of ${count(syncs.length - SYNCS_SHOWN, "more space")}.`);
  show(byId("syncs"), syncs.slice(0, SYNCS_SHOWN).map((progress) => firstSync(progress, status.spaces)), more);
  const changed = spaces?.map(({ id }) => id).join() !== status.spaces.map(({ id }) => id).join();
  spaces = status.spaces;
  if (changed) navigate();
}

async function refreshView(route, signal) {
  const space = spaces?.find(({ id }) => id === route.space);
  if (!space) return card(h("h1", {}, "No spaces yet"), muted("Run `starling space create` or `starling join`."));
  const read = (segments, query) => get(["spaces", space.id, ...segments], query, signal);
  try {
    return await VIEWS[route.view]({ route, space, read, signal });
  } catch (error) {
    return error.lost ? null : card(h("p", { class: "error", role: "alert" }, error.message));
  }
}

async function navigate() {
  viewing.abort();
  const { signal } = (viewing = new AbortController());
  const route = currentRoute();
  const tab = (view) => link(view[0].toUpperCase() + view.slice(1), { space: route.space, view }, view === route.view);
  show(byId("tabs"), Object.keys(VIEWS).map(tab));
  show(byId("spaces"), spaces?.toSorted(byName).map(({ id, name }) => h("option", { value: id }, name)));
  byId("spaces").value = route.space;
  search.hidden = route.view !== "documents" || Boolean(route.doc);
  for (const input of search.querySelectorAll("input")) input.value = route[input.name] ?? "";
  show(byId("view"), muted("Loading…"));
  while (!signal.aborted) {
    const began = performance.now();
    const content = !document.hidden && (await refreshView(route, signal));
    if (content && !signal.aborted) show(byId("view"), content);
    const isCostly = content && route.view !== "members";
    await sleep(Math.max(REFRESH_MS, isCostly ? REST_FACTOR * (performance.now() - began) : 0));
  }
}

addEventListener("hashchange", () => {
  navigate();
  if (document.activeElement === document.body) document.querySelector("main").focus();
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || search.hidden || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  search.elements.prefix.focus();
});
addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLElement) || !target.dataset.copy) return;
  await navigator.clipboard.writeText(target.dataset.copy);
  target.textContent = "Copied";
});
search.addEventListener("submit", (event) => {
  event.preventDefault();
  location.hash = parameters({ ...currentRoute(), ...Object.fromEntries(new FormData(search)), after: "" });
});
byId("spaces").addEventListener("change", ({ target }) => {
  location.hash = parameters({ space: target.value, view: currentRoute().view.replace("fleet", "members") });
});

for (let stale = "", took = 0; ; await sleep(Math.max(REFRESH_MS, Math.min(REST_FACTOR * took, STATUS_TIMEOUT_MS)))) {
  if (document.hidden) continue;
  try {
    const began = performance.now();
    await refreshStatus();
    took = performance.now() - began;
    stale = ` Showing its state at ${new Date().toISOString().slice(11, 19)} UTC.`;
    show(byId("alert"));
  } catch (error) {
    show(byId("alert"), `Lost the node: ${error.message}. Retrying.${stale}`);
  }
}
