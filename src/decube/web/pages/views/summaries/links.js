// Links from a summary to other objects.
import { html } from "../../core/html.js";
import { toObject } from "../../core/router.js";

/** Return a link, or "" without a name. @param {string} path such as "core/pods" @param {string} [name] */
export function linkTo(path, name, namespace = "") {
  if (!name) return "";
  const [group, resource] = path.split("/");
  return html`<a href=${toObject({ group, resource }, { namespace, name })}>${name}</a>`;
}
