// Links from a summary to other objects.
import { html } from "../../core/html.js";
import { to } from "../../core/router.js";

/** Return a link, or "" without a name. @param {string} resource such as "core/pods" @param {string} [name] */
export function linkTo(resource, name, namespace = "-") {
  if (!name) return "";
  return html`<a href=${to(["kubernetes", ...resource.split("/"), namespace, name])}>${name}</a>`;
}
