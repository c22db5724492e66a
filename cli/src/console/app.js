// Routing and refreshing. The route is the URL's fragment, so every view can be linked and Back works.

import { fetchJson, get, parameters } from "./api.js";
import { changes } from "./changes.js";
import { conflicts } from "./conflicts.js";
import { documents } from "./documents.js";
import { age, card, count, h, link, muted, show } from "./dom.js";
import { fleet } from "./fleet.js";
import { showUnlessHeld } from "./holding.js";
import { charter, members } from "./members.js";

const VIEWS = { fleet, members, documents, changes, conflicts, charter };
const SYNCS_SHOWN = 3;
const REFRESH_MS = 1000;
const STATUS_TIMEOUT_MS = 8000;
/** After a slow view, rest this many times as long, so that an open tab does not keep the node busy. */
const REST_FACTOR = 9;
const REST_MAX_MS = 5000;
/** The age from which the page says that it is not current. */
const STALE_MS = 10_000;

/** @type {(id: string) => any} */
const byId = (id) => document.getElementById(id);
const byName = (a, b) => a.name.localeCompare(b.name, "en", { numeric: true });
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const rest = (tookMs) => sleep(Math.min(Math.max(REFRESH_MS, REST_FACTOR * tookMs), REST_MAX_MS));
const search = byId("search");
let spaces = null;
let viewing = new AbortController();
/** For the view and the notices above it: when its data was asked for, and whether newer data waits for the reader. */
const parts = new Map();

function update(id, askedAt, content) {
  const isShown = showUnlessHeld(byId(id), content);
  parts.set(id, { askedAt: isShown ? askedAt : parts.get(id)?.askedAt ?? askedAt, isHeld: !isShown });
  showAge();
}

function showAge() {
  const all = [...parts.values()];
  const ms = Date.now() - Math.min(...all.map(({ askedAt }) => askedAt));
  const why = all.some(({ isHeld }) => isHeld) ? "Paused while you point at a row or select it. " : ms > STALE_MS ? "Not current. " : "";
  byId("age").classList.toggle("stale", Boolean(why));
  show(byId("age"), parts.has("view") && `${why}Updated ${age(ms)} ago`);
}

/** @returns {Route} */
function currentRoute() {
  const route = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  const start = spaces?.length > 1 && !route.space ? "fleet" : "members";
  return { ...route, space: route.space ?? spaces?.[0]?.id, view: Object.hasOwn(VIEWS, route.view) ? route.view : start };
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
  const [signal, askedAt] = [AbortSignal.timeout(STATUS_TIMEOUT_MS), Date.now()];
  const status = await fetchJson("status", {}, signal).catch(async (error) => {
    // A token that is limited to one space cannot read the node's status.
    if (error.status !== 403) throw error;
    return { spaces: (await get(["spaces"], {}, signal)).items, warnings: [] };
  });
  document.title = status.name ? `${status.name} · Starling` : "Starling";
  show(byId("node"), status.name && `${status.name} · ${status.version}`);
  // The node counts conflicts in the background, so its count can differ from the list.
  const warnings = status.warnings.filter(({ code }) => code !== "conflicts" || currentRoute().view !== "conflicts").map(warning);
  warnings.forEach((item, index) => (item.open = byId("notices").querySelectorAll("details")[index]?.open));
  const syncs = status.first_syncs ?? [];
  const more = syncs.length > SYNCS_SHOWN && muted(`First sync of ${count(syncs.length - SYNCS_SHOWN, "more space")}.`);
  update("notices", askedAt, [syncs.slice(0, SYNCS_SHOWN).map((progress) => firstSync(progress, status.spaces)), more, warnings]);
  const changed = spaces?.map(({ id }) => id).join() !== status.spaces.map(({ id }) => id).join();
  spaces = status.spaces;
  if (changed) navigate();
}

async function refreshView(route, signal) {
  const space = spaces?.find(({ id }) => id === route.space);
  if (!spaces) return null;
  if (!spaces.length) return card(h("h1", {}, "No spaces yet"), muted("Run `starling space create` or `starling join`."));
  if (!space && route.view !== "fleet") return card(h("h1", {}, "This node has no such space"), muted("It may have left it. Choose another above."));
  const read = (segments, query) => get(["spaces", space.id, ...segments], query, signal);
  const view = (name, query) => fetchJson(name, { ...query, space: space.id }, signal);
  try {
    return await VIEWS[route.view]({ route, space, read, view, signal });
  } catch (error) {
    return error.lost ? null : card(h("p", { class: "error", role: "alert" }, error.message));
  }
}

/** Refreshes a view from now on, in place of any other. */
async function follow(route) {
  viewing.abort();
  const { signal } = (viewing = new AbortController());
  while (!signal.aborted) {
    const askedAt = Date.now();
    const content = !document.hidden && (await refreshView(route, signal));
    if (content && !signal.aborted) update("view", askedAt, content);
    await rest(content && route.view !== "members" ? Date.now() - askedAt : 0);
  }
}

function navigate() {
  const route = currentRoute();
  const tab = (view) => link(view[0].toUpperCase() + view.slice(1), { space: route.space, view }, view === route.view);
  show(byId("tabs"), Object.keys(VIEWS).map(tab));
  show(byId("spaces"), spaces?.toSorted(byName).map(({ id, name }) => h("option", { value: id }, name)));
  byId("spaces").value = route.space;
  search.hidden = route.view !== "documents" || Boolean(route.doc);
  for (const input of search.querySelectorAll("input")) input.value = route[input.name] ?? "";
  show(byId("view"), muted("Loading…"));
  parts.delete("view");
  follow(route);
}

setInterval(showAge, REFRESH_MS);
document.addEventListener("visibilitychange", () => follow(currentRoute()));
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

for (let isLost = false, took = 0; ; await rest(isLost ? 0 : took)) {
  if (document.hidden) continue;
  try {
    const began = Date.now();
    await refreshStatus();
    took = Date.now() - began;
    // The view's own request may still hang on a dead connection.
    if (isLost) follow(currentRoute());
    isLost = false;
    show(byId("alert"));
  } catch (error) {
    isLost = true;
    show(byId("alert"), `Lost the node: ${error.message}. Retrying.`);
  }
}
