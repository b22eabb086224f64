// The reason of a problem in one word. Its severity has a colour and a symbol.
import { html } from "../core/html.js";
import { visible } from "./text.js";

/** @param {{problem: import("../core/problems.js").Problem}} props */
export function Reason({ problem: { severity, reason, message } }) {
  const [tone, symbol] = severity === "error" ? ["bad", "✕"] : ["busy", "!"];
  return html`<span class="state reason ${tone}" title=${visible(message)}>
    <span role="img" aria-label=${severity}>${symbol}</span> ${visible(reason)}</span>`;
}
