// The filters of jobs, runs and schedules. They are in the URL.
import { ALL, grants } from "../../core/grants.js";
import { html } from "../../core/html.js";
import { scopedList } from "../../core/lists.js";
import { route, setQuery } from "../../core/router.js";
import { useSource } from "../../core/source.js";

/** Stands for "no namespace" in the URL, where an empty value means no filter. */
const GLOBAL = "-";
const AWAITING_APPROVAL = "AWAITING_APPROVAL";

/** Return the namespace for `scopedList`. */
export function chosenNamespace() {
  const chosen = route().query.get("namespace") || ALL;
  return chosen === GLOBAL ? "" : chosen;
}

/** It appears only if there is a choice. */
export function NamespaceFilter() {
  const chosen = route().query.get("namespace") ?? "";
  const jobs = useSource(scopedList("jobs")).items;
  const scopes = useSource(grants()).value?.scopesOf("runs") ?? [];
  const names = new Set([...jobs, ...scopes].map(({ namespace }) => namespace || GLOBAL));
  names.delete(ALL);
  if (chosen) names.add(chosen);
  else if (names.size < 2) return null;
  return html`<select aria-label="Namespace" onChange=${(event) => setQuery({ namespace: event.target.value })}>
    <option value="">All namespaces</option>
    ${[...names].sort().map(
      (name) => html`<option key=${name} value=${name} selected=${name === chosen}>
        ${name === GLOBAL ? "Global" : name}</option>`,
    )}</select>`;
}

/** Return the filters of runs for `scopedList`. */
export function chosenRunFilters() {
  const { query } = route();
  return { label_selector: query.get("labels") ?? "", state: query.get("state") ?? "" };
}

export function RunFilters() {
  const { label_selector: selector, state } = chosenRunFilters();
  const isOnlyAwaiting = state === AWAITING_APPROVAL;
  // With `value`, each change of the list would replace what is typed and not entered yet.
  return html`<input type="text" placeholder="Labels: tier=web" aria-label="Label selector"
      key=${selector} defaultValue=${selector}
      onChange=${(event) => setQuery({ labels: event.target.value.trim() })} />
    <label><input type="checkbox" checked=${isOnlyAwaiting}
      onChange=${() => setQuery({ state: isOnlyAwaiting ? "" : AWAITING_APPROVAL })} /> awaiting approval</label>`;
}

/** Return the text for a list without rows. @param {{resource: string, isDenied: boolean}} list @param {any} usual */
export function emptyTextOf({ resource, isDenied }, usual) {
  return isDenied ? `Your roles do not include these ${resource}.` : usual;
}
