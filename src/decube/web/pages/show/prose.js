// The sentences of the server, which can contain commands and the text of users.
import { html } from "../core/html.js";
import { sentence, withCommands } from "./basics.js";
import { visible } from "./text.js";

/** @param {string} text */
export function prose(text) {
  return text && withCommands(sentence(visible(text)));
}

/** Warnings can begin with a name, so they keep their first letter. @param {{of?: string[]}} props */
export function Warnings({ of = [] }) {
  return of.map(
    (text) => html`<p key=${text} class="note warning">${withCommands(visible(text))}.</p>`,
  );
}
