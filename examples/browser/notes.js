// Shows the documents under `notes/` as they change, and adds, counts and deletes them.

import { Space } from "starling-client";

const PREFIX = "notes/";
const STATUS_INTERVAL_MS = 250;

/** @type {(id: string) => HTMLElement} */
const element = (id) => document.getElementById(id);

/**
 * Returns an event listener that shows the action's error on the page.
 * @param {() => Promise<unknown>} action
 * @returns {(event: Event) => void}
 */
const listener = (action) => (event) => {
  event.preventDefault();
  element("error").textContent = "";
  action().catch((error) => (element("error").textContent = error.message));
};

/** @type {(label: string, action: () => Promise<unknown>) => HTMLButtonElement} */
const button = (label, action) => Object.assign(document.createElement("button"), { textContent: label, onclick: listener(action) });

/**
 * @param {Space} space
 * @param {string} name
 * @param {import("starling-client").JsonObject} note
 * @returns {HTMLLIElement}
 */
function row(space, name, note) {
  const item = document.createElement("li");
  // Any writer chooses the text, so it must never be parsed as HTML.
  const text = Object.assign(document.createElement("span"), { textContent: note.text });
  const vote = button(`Vote (${note.votes?.$counter ?? 0})`, () => space.increment(name, "/votes"));
  item.append(text, vote, button("Delete", () => space.delete(name)));
  return item;
}

/** @type {(space: Space) => Promise<void>} */
async function add(space) {
  const text = element("text").value;
  // The time orders the notes, and the random part keeps two writers apart.
  await space.put(`${PREFIX}${Date.now()}-${crypto.getRandomValues(new Uint32Array(1))[0]}`, { text });
  if (element("text").value === text) element("text").value = "";
}

/** @type {(text: string) => void} */
function showStatus(text) {
  // A screen reader announces every assignment.
  if (element("status").textContent !== text) element("status").textContent = text;
}

/**
 * Follows the notes until a final error, such as a revoked token.
 * @returns {Promise<void>}
 */
async function connect() {
  const onRetry = (error) => showStatus(`Not current: ${error.message}`);
  const space = new Space(element("node").value, element("space").value, { token: element("token").value, onRetry });
  element("connect").inert = true;
  showStatus("Connecting");
  let timer;
  try {
    const notes = await space.follow(PREFIX);
    timer = setInterval(() => (notes.isCurrent ? showStatus("Live") : onRetry(notes.reason)), STATUS_INTERVAL_MS);
    element("add").onsubmit = listener(() => add(space));
    element("board").hidden = false;
    for await (const values of notes) {
      element("notes").replaceChildren(...[...values.keys()].sort().map((name) => row(space, name, values.get(name))));
    }
  } finally {
    clearInterval(timer);
    showStatus("Not connected");
    element("board").hidden = true;
    element("connect").inert = false;
  }
}

element("connect").onsubmit = listener(connect);
