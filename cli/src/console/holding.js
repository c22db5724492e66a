// Keeps a row still while the reader points at it, has selected text in it, or is on one of its controls.

import { h, show } from "./dom.js";

const ROW = "tbody tr, .columns";

/** @param {Element} row */
const identity = (row) => JSON.stringify([row.firstElementChild.textContent, ...[...row.querySelectorAll(".command")].map((it) => it.textContent)]);

function heldRow() {
  const selection = getSelection();
  const selected = selection.isCollapsed ? null : selection.anchorNode.parentElement.closest(ROW);
  return document.querySelector(`:is(${ROW}):hover`) ?? selected ?? document.querySelector(`:is(${ROW}):has(:focus-visible)`);
}

/**
 * Like `show`, unless that would move or replace the row that is held. Returns true if the content is shown.
 * @param {Element} parent
 */
export function showUnlessHeld(parent, ...content) {
  const row = heldRow();
  const wanted = h("div", {}, content);
  const index = [...parent.querySelectorAll(ROW)].indexOf(row);
  const successor = wanted.querySelectorAll(ROW)[index];
  if (index >= 0 && !(successor && identity(successor) === identity(row))) return false;
  const [before, top] = [row && parent.cloneNode(true), row?.getBoundingClientRect().top];
  show(parent, [...wanted.childNodes]);
  if (row?.getBoundingClientRect().top === top) return true;
  show(parent, [...before.childNodes]);
  return false;
}
