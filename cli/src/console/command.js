// Shell commands for the reader to copy. The console itself never writes.

import { clip, h } from "./dom.js";

const COMMAND_SHOWN = 2000;

/**
 * Quotes a word for bash, dash, zsh and fish. Control and invisible characters are escaped, because a terminal would act on them.
 * @param {string} word
 */
function quote(word) {
  if (/^[\w/.:=-]+$/.test(word) && !word.startsWith("=")) return word;
  if (!/\p{C}/u.test(word)) return `'${word.replace(/['\\]/g, "'\\$&'")}'`;
  const octal = (byte) => `\\${byte.toString(8).padStart(3, "0")}`;
  const escaped = word.replace(/[\p{C}'\\!%-]/gu, (text) => [...new TextEncoder().encode(text)].map(octal).join(""));
  // A substitution drops a last line break.
  return word.endsWith("\n") ? `$'${escaped}'` : `"$(printf '${escaped}')"`;
}

/**
 * Shows `starling VERB --space SPACE WORDS` with a button that copies it. `purpose` completes the button's label.
 * @param {string} space
 * @param {string[]} words
 * @param {string} purpose
 */
export function command(space, [verb, ...words], purpose) {
  const text = ["starling", verb, "--space", space.slice(0, 12), ...words].map(quote).join(" ");
  return h("div", { class: "command" },
    h("code", {}, clip(text, COMMAND_SHOWN)),
    h("button", { "data-copy": text, "aria-label": `Copy the command that ${purpose}` }, "Copy"));
}
