// The members as this node sees them, and the charter.

import { age, card, clip, count, h, muted, pager, svg, table, time } from "./dom.js";

const WIDTH = 400;
const HEIGHT = 260;
/** A larger group is drawn without names; the table has them. */
const NAMED_MAX = 14;
/** Members that need attention come first. */
const STATES = ["away", "suspect", "self", "alive", "unknown", "left"];
const GOLDEN_ANGLE = Math.PI * (3 - Math.sqrt(5));

/** Draws a group around this node, if that is given: a ring if it is small, and an even spiral otherwise. */
function group({ title, kind, own = undefined, others }) {
  const [cx, cy] = [WIDTH / 2, HEIGHT / 2 + 12];
  const named = others.length <= NAMED_MAX;
  const placed = others.map((member, index) => {
    const angle = named ? (2 * Math.PI * (index + 0.25)) / others.length : index * GOLDEN_ANGLE;
    const reach = named ? Number(Boolean(own) || others.length > 1) : Math.sqrt(0.24 + (1.1 * index) / others.length);
    const [x, y] = [Math.cos(angle) * (WIDTH / 2 - 60), Math.sin(angle) * (HEIGHT / 2 - 55)];
    return { member, x: cx + reach * x, y: cy + reach * y, large: named };
  });
  const dot = ({ member, x, y, large }) =>
    svg("g", { class: member.state },
      svg("title", {}, `${member.name}: ${describeState(member)}`),
      svg("circle", { cx: x, cy: y, r: large ? 9 : 4 }),
      large && svg("text", { x, y: y < cy ? y - 15 : y + 25 }, clip(member.name, 14)));
  const links = own ? placed.filter(({ member }) => member.connected) : [];
  return svg("svg", { class: kind, viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": title },
    svg("text", { x: cx, y: 20, "font-weight": "bold" }, title),
    links.map(({ x, y }) => svg("line", { class: "link", x1: cx, y1: cy, x2: x, y2: y })),
    placed.map(dot),
    own && dot({ member: own, x: cx, y: cy, large: true }));
}

const pictures = (own, alive, lost) => [
  group({ title: `Reachable: ${alive.length + Boolean(own)}`, kind: "alive", own, others: alive }),
  lost.length > 0 && group({ title: `Cut off or down: ${lost.length}`, kind: "away", others: lost }),
];

/** Only a member that was written off or is gone has left without a reason. */
function describeState({ state, reason, gone }) {
  if (state !== "left" || gone) return state;
  return reason ? "shut down" : "written off";
}

function describeLag({ state, lag }) {
  if (state === "self") return "";
  // What an absent member held says nothing about what it has written since.
  if (!lag || (state !== "alive" && lag.state !== "behind")) return "unknown";
  const amount = lag.ms ? age(lag.ms) : lag.changes ? count(lag.changes, "change") : "";
  return `${amount} ${lag.state.replace("_", " ")}`.trim();
}

/** Every right to write or administer. A reader's prefix limits nothing. */
function rights(member) {
  const all = (member.rights ?? [member]).filter(({ role }) => role !== "reader");
  return all.map(({ role, prefix }) => (prefix ? `${role} of ${prefix}` : role)).join(", ") || "reader";
}

export async function members({ space, read }) {
  const { items } = await read(["members"]);
  const having = (...states) => items.filter(({ state }) => states.includes(state));
  const [alive, lost] = [having("alive"), having("away", "suspect")];
  const summary = lost.length
    ? `${lost.length} of ${count(items.length, "member")} unreachable`
    : `${having("self", "alive").length} of ${count(items.length, "member")} reachable`;
  const rows = STATES.flatMap((state) => having(state)).map((member) => [
    member.name,
    [h("strong", { class: member.state }, describeState(member)), member.since_ms >= 0 && ` for ${age(member.since_ms)}`],
    describeLag(member),
    member.age_ms >= 0 && `${age(member.age_ms)} ago`,
    member.connected ? "direct" : member.state === "alive" && "through others",
    rights(member),
    member.version,
    h("code", { title: member.key }, member.key.slice(0, 12)),
  ]);
  const totals = `${count(space.documents, "document")}, ${count(space.changes, "change")}`;
  return [
    h("h1", { class: lost.length > 0 && "away" }, summary),
    table(["Name", "State", "Lag", "Heard", "Link", "Role", "Version", "Key"], rows, "No members are known yet.", "members"),
    card(
      h("div", { class: "pictures" }, pictures(having("self")[0], alive, [...lost, ...items.filter((member) => describeState(member) === "shut down")])),
      muted(`${totals}. Lines are this node's connections.`)),
  ];
}

/** Shortens the keys and IDs in a text. The tooltip has them in full. */
const shortened = (text) => h("span", { title: text }, text.replace(/\b[0-9a-f]{64}\b/g, (id) => id.slice(0, 12)));

export async function charter({ route, read }) {
  const page = await read(["charter"], { after: route.after });
  const rows = page.items.map((item) => [
    time(item.claimed_time),
    item.issuer_name,
    item.kind,
    item.stands ? shortened(item.summary) : [h("s", {}, shortened(item.summary)), " (not in effect)"],
    h("code", { title: item.statement }, item.statement.slice(0, 12)),
  ]);
  return [
    h("h1", {}, "Membership log"),
    table(["Claimed time", "Signed by", "Kind", "Statement", "ID"], rows, "No statements yet.", "charter"),
    pager(route, page.next),
  ];
}
