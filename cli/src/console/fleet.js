// Every host and space of a hub, worst first.

import { get } from "./api.js";
import { age, count, h, link, pager, table } from "./dom.js";

const PAGE_ROWS = 200;
/** The class that colours each state of a site. */
const TONES = { ok: "alive", empty: "muted", suspect: "suspect", behind: "suspect" };
/** A host that has left the space does not count in it, so `left` means that one has stopped. */
const LABELS = { empty: "no other host", left: "shut down" };

function size(bytes) {
  const power = Math.min(3, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${(bytes / 1024 ** power).toFixed(power && 1)} ${["B", "KiB", "MiB", "GiB"][power]}`;
}

function contact({ hosts, last_contact_ms: ms }) {
  if (ms === undefined) return hosts ? "never" : "";
  return ms ? `${age(ms)} ago` : "now";
}

function lag({ hosts, state, lag_changes: changes, lag_ms: ms }) {
  if (changes === undefined) return hosts ? "unknown" : "";
  if (changes) return `${count(changes, "change")}${state === "behind" ? ` for ${age(ms)}` : ""}`;
  return state === "ok" ? "in sync" : "none known";
}

const row = (site) => [
  link(site.name, { space: site.space, view: "members" }),
  [
    h("strong", { class: TONES[site.state] ?? "away" }, LABELS[site.state] ?? site.state),
    site.hosts > 1 && ` (${site.hosts_alive} of ${site.hosts} alive)`,
  ],
  contact(site),
  lag(site),
  site.conflicts > 0 && link(count(site.conflicts, "document"), { space: site.space, view: "conflicts" }),
  size(site.bytes),
];

const isExpected = (host) => host.silent_ms !== undefined;
const isInTrouble = (host) => host.silent_ms > 0 || host.lag_ms > 0;
const rank = (host) => [isInTrouble(host), isExpected(host), host.silent_ms ?? 0, host.lag_ms ?? 0].map(Number);

function worstFirst(a, b) {
  const [first, second] = [rank(a), rank(b)];
  return second.map((value, at) => value - first[at]).find(Boolean) ?? a.name.localeCompare(b.name, "en", { numeric: true });
}

function hostState(host) {
  if (host.written_off) return h("span", { class: "muted" }, "written off");
  if (!isExpected(host)) return h("span", { class: "muted" }, host.state === "left" ? "left" : "not followed");
  if (host.lag_ms > 0) return h("strong", { class: "suspect" }, "behind");
  if (host.state === "left") return h("strong", { class: "away" }, "shut down");
  return h("strong", { class: host.state }, host.state);
}

const hostRow = (host) => [
  host.name,
  hostState(host),
  host.silent_ms > 0 ? `silent for ${age(host.silent_ms)}` : host.lag_ms > 0 && `behind for ${age(host.lag_ms)}`,
  String(host.spaces),
  h("code", { title: host.key }, host.key.slice(0, 8)),
];

export async function fleet({ route, signal }) {
  const { sites, hosts } = await get(["fleet"], {}, signal);
  const troubled = hosts.filter(isInTrouble).length;
  const all = count(hosts.filter(isExpected).length, "host");
  const start = Number(route.after) || 0;
  const page = (rows) => rows.slice(start, start + PAGE_ROWS);
  const [hostRows, spaceRows] = [page(hosts.sort(worstFirst)).map(hostRow), page(sites).map(row)];
  return [
    h("h1", { class: troubled > 0 && "away" }, troubled ? `Trouble at ${troubled} of ${all}` : `${all}, none in trouble`),
    hostRows.length > 0 && table(["Host", "State", "Contact", "Spaces", "Key"], hostRows, "", "fleet hosts"),
    spaceRows.length > 0 && [
      h("h2", {}, "Spaces"),
      table(["Space", "State", "Last contact", "Lag", "Conflicts", "Store"], spaceRows, "", "fleet sites"),
    ],
    pager(route, start + PAGE_ROWS < Math.max(sites.length, hosts.length) && start + PAGE_ROWS),
  ];
}
