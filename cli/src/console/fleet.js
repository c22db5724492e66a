// Every site of a hub on one page, worst first.

import { get } from "./api.js";
import { age, count, h, link, pager, table } from "./dom.js";

const PAGE_ROWS = 200;
/** The class that colours each state of a site. */
const TONES = { ok: "alive", empty: "muted", left: "left", suspect: "suspect", behind: "suspect" };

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
    h("strong", { class: TONES[site.state] ?? "away" }, site.state === "empty" ? "no host yet" : site.state),
    site.hosts > 1 && ` (${site.hosts_alive} of ${site.hosts} alive)`,
  ],
  contact(site),
  lag(site),
  site.conflicts > 0 && link(count(site.conflicts, "document"), { space: site.space, view: "conflicts" }),
  size(site.bytes),
];

export async function fleet({ route, signal }) {
  const { sites, hosts } = await get(["fleet"], {}, signal);
  const troubled = sites.filter(({ state }) => state !== "ok" && state !== "empty").length;
  const start = Number(route.after) || 0;
  const hub = ({ name, state, since_ms: ms }) =>
    h("p", {}, `Hub ${name}: `, h("strong", { class: state }, state), state !== "alive" && ms >= 0 && ` for ${age(ms)}`);
  const all = count(sites.length, "site");
  return [
    h("h1", { class: troubled > 0 && "away" }, troubled ? `Trouble at ${troubled} of ${all}` : `${all}, none in trouble`),
    hosts.filter((host) => host.hub).map(hub),
    table(["Site", "State", "Last contact", "Lag", "Conflicts", "Store"], sites.slice(start, start + PAGE_ROWS).map(row)),
    pager(route, start + PAGE_ROWS < sites.length && start + PAGE_ROWS),
  ];
}
