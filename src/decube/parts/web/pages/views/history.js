// The timeline of an object, or of all objects in a namespace.
import { html } from "../core/html.js";

/** @param {{kind: import("../core/kubernetes.js").Kind, object: any}} _props */
export function History(_props) {
  return html`<p class="soft">No changes are known.</p>`;
}
