// Draws the lab's nodes on a circle, group by group, with the links between them.

import { svg } from "./dom.js";

const [WIDTH, HEIGHT, RADIUS] = [490, 400, 150];
/** The width of a character of a name. */
const CHARACTER = 8.5;
/** The number of `version-N` classes in the style sheet. */
const COLOURS = 5;
/** Larger fleets get smaller marks. */
const ROOMY_NODES_MAX = 12;
const VERBS = { kill: "Stop", start: "Start", pause: "Pause", resume: "Resume" };

/**
 * The letter and colour that a node shares with those that have the same changes. Undefined if it does not answer.
 * @param {LabStatus} status
 * @param {string} name
 */
export function version(status, name) {
  const index = status.agreement.findIndex((set) => set.includes(name));
  if (index < 0) return undefined;
  return { letter: index < 26 ? String.fromCharCode(65 + index) : String(index + 1), colour: `version-${index % COLOURS}` };
}

/**
 * The angle of each node. The first group is centred on the right, and half a place stays free between groups.
 * @param {LabStatus["nodes"]} nodes
 */
function angles(nodes) {
  const groups = [...new Set(nodes.map((node) => node.group))];
  const step = (2 * Math.PI) / (nodes.length + (groups.length > 1 ? groups.length / 2 : 0));
  const middle = (nodes.filter((node) => node.group === groups[0]).length - 1) / 2;
  return new Map(nodes.map((node, index) => [node.name, (index + groups.indexOf(node.group) / 2 - middle) * step]));
}

/**
 * The attributes of a control that posts `body`, or each of several, to a route of the API.
 * @param {string} route
 * @param {object} body
 */
export const posts = (route, body) => ({ "data-route": route, "data-body": JSON.stringify(body) });

const control = (label, kind, request, ...shapes) =>
  svg("g", { class: kind, role: "button", tabindex: 0, "aria-label": label, ...request }, svg("title", {}, label), shapes);

/**
 * @param {LabStatus} status
 * @param {Record<string, string>} clicks What a click does: the route for a `node`, and the delay for a `link` if it is not cut.
 */
export function map(status, clicks) {
  const angle = angles(status.nodes);
  const isCrowded = status.nodes.length > ROOMY_NODES_MAX;
  const size = Math.min(24, 330 / status.nodes.length);
  const at = (name, radius = RADIUS) => [WIDTH / 2 + radius * Math.cos(angle.get(name)), HEIGHT / 2 + radius * Math.sin(angle.get(name))];
  const running = new Set(status.nodes.filter((node) => node.state === "running").map((node) => node.name));

  const links = status.links.map(({ a, b, state, delay_ms }) => {
    const [[x1, y1], [x2, y2]] = [at(a), at(b)];
    const verb = state === "cut" || state === "slow" ? "Heal" : clicks.link ? "Slow" : "Cut";
    const request = posts(verb.toLowerCase(), { a, b, ...(verb === "Slow" && { delay_ms: Number(clicks.link) }) });
    return control(`${verb} ${a} to ${b}`, running.has(a) && running.has(b) ? state : `${state} idle`, request,
      ["target", "wire"].map((kind) => svg("line", { class: kind, x1, y1, x2, y2 })),
      state === "slow" && svg("text", { x: (x1 + x2) / 2, y: (y1 + y2) / 2 - 10 }, `${delay_ms} ms`));
  });

  const nodes = status.nodes.map(({ name, state, revoked }) => {
    const [[x, y], [outerX, outerY], own] = [at(name), at(name, RADIUS + size + (isCrowded ? 6 : 11)), version(status, name)];
    // Names run away from the circle, so that they cover no node.
    const cosine = Math.cos(angle.get(name));
    const [label, side] = [{ x: outerX, y: outerY }, Math.abs(cosine) < 0.15 ? "" : cosine > 0 ? " right" : " left"];
    const route = state === "running" || state === "starting" ? clicks.node : state === "paused" ? "resume" : "start";
    return control(`${VERBS[route]} ${name}`, own?.colour ?? "down", posts(route, { nodes: name }),
      svg("circle", { cx: x, cy: y, r: size }),
      svg("text", { class: "letter", x, y }, own?.letter ?? (revoked ? "revoked" : state === "running" ? "?" : state)),
      svg("text", { class: `name${side}`, ...label }, name));
  });

  const longest = Math.max(...status.nodes.map(({ name }) => name.length)) * CHARACTER * (isCrowded ? 0.5 : 1);
  const margin = Math.max(0, RADIUS + size + 16 + longest - WIDTH / 2);
  const attributes = { viewBox: `${-margin} 0 ${WIDTH + 2 * margin} ${HEIGHT}`, class: isCrowded && "crowded", role: "group", "aria-label": "Nodes and links" };
  return svg("svg", attributes, links, nodes);
}
