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
    else if (old.isEqualNode(node)) return;
    else if (old.nodeName !== node.nodeName || !(node instanceof Element)) old.replaceWith(node);
    else {
      for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      show(old, [...node.childNodes]);
    }
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

/** A name of only spaces gets quotes, so that it can be seen. */
export const link = (text, route, current = false) =>
  h("a", { href: `#${parameters(route)}`, "aria-current": current && "page" }, text.trim?.() === "" ? `"${text}"` : text);
export const card = (...content) => h("section", { class: "card" }, content);
export const muted = (text) => h("p", { class: "muted" }, text);
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
export const author = (item) => item.author_name ?? item.author.slice(0, 12);
export const time = (text) => text && h("time", {}, `${text.slice(0, 19).replace("T", " ")} UTC`);
export const clip = (text, most) => (text.length > most ? `${text.slice(0, most)}…` : text);
export const inline = (value, most = 160) => value !== undefined && h("code", {}, clip(JSON.stringify(value), most));

export const BLOCK_CHARACTERS = 200_000;

export function block(value) {
  const text = JSON.stringify(value, null, 2);
  const isCut = text.length > BLOCK_CHARACTERS;
  return [h("pre", {}, clip(text, BLOCK_CHARACTERS)), isCut && muted(`The value has ${count(text.length, "character")}. \`starling get\` prints all of it.`)];
}

/**
 * Shows a command line with a button that copies it. `purpose` completes the button's label.
 * @param {string} line
 * @param {string} purpose
 */
export const command = (line, purpose) =>
  h("div", { class: "command" }, h("code", {}, line), h("button", { "data-copy": line, "aria-label": `Copy the command that ${purpose}` }, "Copy"));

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

/** `next` is a cursor, or the parameters of the next page. */
export const pager = (route, next) =>
  h("nav", { "aria-label": "Pages" },
    (route.after || route.skip) && link("First page", { ...route, after: "", skip: "", shown: "" }),
    next && link("Next page", { ...route, skip: "", ...(typeof next === "object" ? next : { after: next }) }));
