// The filters of jobs, runs and schedules. They are in the URL.
import { ALL, grants } from "../../core/grants.js";
import { html } from "../../core/html.js";
import { scopedList } from "../../core/lists.js";
import { route, setQuery, to } from "../../core/router.js";
import { useSource } from "../../core/source.js";

/** Stands for "no namespace" in the URL, where an empty value means no filter. */
const GLOBAL = "-";
const STATES = [
  ...["PENDING", "ASSIGNED", "RUNNING", "AWAITING_APPROVAL", "IN_DOUBT"],
  ...["SUCCEEDED", "FAILED", "TIMED_OUT", "CANCELLED", "LOST"],
];

/** Change a filter. A list of runs then starts with the newest again. @param {Record<string, string>} change */
function setFilter(change) {
  setQuery({ ...change, before: "" });
}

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
  return html`<select aria-label="Namespace" onChange=${(event) => setFilter({ namespace: event.target.value })}>
    <option value="">All namespaces</option>
    ${[...names].sort().map(
      (name) => html`<option key=${name} value=${name} selected=${name === chosen}>
        ${name === GLOBAL ? "Global" : name}</option>`,
    )}</select>`;
}

/** Return the filters of runs for `scopedList`. */
export function chosenRunFilters() {
  const { query } = route();
  const [labels, state, user] = ["labels", "state", "user"].map((name) => query.get(name) ?? "");
  return { label_selector: labels, state, user };
}

/** The server applies them to all runs, also to those that the page has not read. */
export function RunFilters() {
  const { label_selector: selector, state, user } = chosenRunFilters();
  // With `value`, each change of the list would replace what is typed and not entered yet.
  return html`<input type="text" placeholder="Labels: tier=web" aria-label="Label selector"
      key="labels ${selector}" defaultValue=${selector}
      onChange=${(event) => setFilter({ labels: event.target.value.trim() })} />
    <input type="text" placeholder="User" aria-label="User" key="user ${user}" defaultValue=${user}
      onChange=${(event) => setFilter({ user: event.target.value.trim() })} />
    <select aria-label="State" value=${state} onChange=${(event) => setFilter({ state: event.target.value })}>
      <option value="">All states</option>
      ${STATES.map((name) => html`<option key=${name} value=${name}>${name}</option>`)}</select>`;
}

/** Return the id below which the list of runs starts, or "". */
export function chosenStart() {
  return route().query.get("before") ?? "";
}

/** Links to the other pages of runs, with the same filters. @param {{next: string}} props */
export function RunPages({ next }) {
  const { path, query } = route();
  const linkOf = (before) => to(path, { ...Object.fromEntries(query), before });
  return html`${chosenStart() && html`<a href=${linkOf("")}>Newest runs</a>`}
    ${next && html`<a href=${linkOf(next)}>Older runs</a>`}`;
}

/** Return the text for a list without rows. @param {{resource: string, isDenied: boolean}} list @param {any} usual */
export function emptyTextOf({ resource, isDenied }, usual) {
  return isDenied ? `Your roles do not include these ${resource}.` : usual;
}
