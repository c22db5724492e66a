// Builds elements. Strings only ever become text nodes or attribute values, never markup.

import { parameters } from "./api.js";

const builder = (namespace) => (tag, attributes, ...children) => {
  const element = document.createElementNS(namespace, tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
};
export const h = builder("http://www.w3.org/1999/xhtml");
export const svg = builder("http://www.w3.org/2000/svg");

/** Changes only the nodes that differ, so that a refresh keeps the focus and the selection. */
export function show(parent, ...content) {
  const wanted = [...h("div", {}, content).childNodes];
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (!old.cloneNode().isEqualNode(node.cloneNode())) old.replaceWith(node);
    else if (!old.isEqualNode(node)) show(old, [...node.childNodes]);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

export const link = (text, route, current = false) =>
  h("a", { href: `#${parameters(route)}`, "aria-current": current && "page" }, text);
export const card = (...content) => h("section", { class: "card" }, content);
export const muted = (text) => h("p", { class: "muted" }, text);
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
export const author = (item) => item.author_name ?? item.author.slice(0, 12);
export const time = (text) => text && h("time", {}, `${text.slice(0, 19).replace("T", " ")} UTC`);
export const clip = (text, most) => (text.length > most ? `${text.slice(0, most)}…` : text);
export const inline = (value, most = 160) => value !== undefined && h("code", {}, clip(JSON.stringify(value), most));
export const block = (value) => h("pre", {}, clip(JSON.stringify(value, null, 2), 200_000));

export function age(ms) {
  /** @type {[number, string][]} */
  const units = [[864e5, "d"], [36e5, "h"], [6e4, "min"]];
  const [size, unit] = units.find(([size]) => ms >= 2 * size) ?? [1e3, "s"];
  return `${Math.round(ms / size)} ${unit}`;
}

/** A short row spans the remaining columns. `kind` names the table for the style sheet's layouts on a phone. */
export function table(headings, rows, empty, kind = "") {
  if (!rows.length) return card(muted(empty));
  const span = (cells, index) => cells.length < headings.length && index === cells.length - 1 && headings.length - index;
  const row = (tag, cells) => h("tr", {}, cells.map((cell, index) => h(tag, { colspan: span(cells, index) }, cell)));
  const body = h("tbody", {}, rows.map((cells) => row("td", cells)));
  return card(h("table", { class: kind || false }, h("thead", {}, row("th", headings)), body));
}

export const pager = (route, next) =>
  h("nav", { "aria-label": "Pages" },
    route.after && link("First page", { ...route, after: "" }),
    next && link("Next page", { ...route, after: next }));
