// The addresses at which visitors reach an application.
import { html } from "../core/html.js";
import { visible } from "./text.js";

/** Those that a browser can open are links. @param {{of: string[]}} props */
export function Addresses({ of }) {
  return of.map((url) =>
    /^https?:\/\/[^*]+$/.test(url)
      ? html`<a key=${url} href=${url} target="_blank" rel="noreferrer">${visible(url)}</a> `
      : `${visible(url)} `,
  );
}
