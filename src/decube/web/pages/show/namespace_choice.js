// The namespace of a view. A team's member may not list anything cluster-wide, and starts in the
// first namespace of its roles.
import { grants } from "../core/grants.js";
import { html } from "../core/html.js";
import { useAllowed } from "../core/permissions.js";
import { route, setQuery } from "../core/router.js";
import { token } from "../core/session.js";
import { useSource } from "../core/source.js";

/** @typedef {{group: string, resource: string}} Resource */

/**
 * Show a view, once its namespace is known. It gets `namespace`, "" for all, and `tools` to change it.
 * @param {{view: any, lists: Resource, listsAll?: Resource}} props
 *   `listsAll` is needed for the whole cluster, if that is another resource
 */
export function InNamespace({ view: View, lists, listsAll = lists }) {
  const chosen = route().query.get("namespace") ?? "";
  const isEverywhere = useAllowed(...(token() ? [{ verb: "list", ...listsAll }] : []));
  const own = useSource(grants()).value?.namespacesToList(lists);
  if (isEverywhere === undefined || !(isEverywhere || own)) {
    return html`<p class="soft loading">Loading…</p>`;
  }
  const choices = isEverywhere ? [] : (own ?? []);
  const namespace = chosen || choices[0] || "";
  const tools = html`<${NamespaceField} chosen=${namespace} choices=${choices} />`;
  return html`<${View} key=${namespace} namespace=${namespace} tools=${tools} />`;
}

/** A menu if there are choices, and otherwise a text. @param {{chosen: string, choices?: string[]}} props */
export function NamespaceField({ chosen, choices = [] }) {
  if (choices.length) return html`<${NamespaceMenu} chosen=${chosen} choices=${choices} />`;
  // With `value`, each change of the list would replace what is typed and not entered yet.
  return html`<input type="text" placeholder="All namespaces" aria-label="Namespace"
    key=${chosen} defaultValue=${chosen}
    onChange=${(event) => setQuery({ namespace: event.target.value.trim() })} />`;
}

/** @param {{chosen: string, choices: string[]}} props */
function NamespaceMenu({ chosen, choices }) {
  return html`<select aria-label="Namespace"
    onChange=${(event) => setQuery({ namespace: event.target.value })}>
    ${[...new Set([...choices, chosen])].map(
      (name) => html`<option key=${name} selected=${name === chosen}>${name}</option>`,
    )}</select>`;
}
