// The page and its filters are in the URL's fragment, so that they can be shared.
import { useIsMounted, useLayoutEffect, useState } from "./html.js";

/**
 * @typedef {object} Route
 * @property {string[]} path
 * @property {URLSearchParams} query
 */

/** @returns {Route} */
export function route() {
  const [path = "", ...query] = location.hash.replace(/^#\/?/, "").split("?");
  const parts = path.split("/").filter(Boolean);
  return { path: parts.map(decoded), query: new URLSearchParams(query.join("?")) };
}

/** A typed address can have a % that encodes nothing. @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/**
 * Return the address of a view.
 * @param {string[]} path
 * @param {Record<string, string>} [query] empty values are left out
 */
export function to(path, query = {}) {
  const filled = Object.entries(query).filter(([, value]) => value);
  const text = new URLSearchParams(filled).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${text && `?${text}`}`;
}

/** @typedef {{group?: string, resource: string}} Resource of Kubernetes' API */

/** @param {Resource} kind */
function kindPath({ group, resource }) {
  return ["kubernetes", group || "core", resource];
}

/** Return the address of a kind's list. @param {Resource} kind @param {Record<string, string>} [query] */
export function toKind(kind, query) {
  return to(kindPath(kind), query);
}

/** Return the address of an object. @param {Resource} kind @param {{namespace?: string, name: string}} object */
export function toObject(kind, { namespace, name }) {
  return to([...kindPath(kind), namespace || "-", name]);
}

/** @param {string} address */
export function go(address) {
  location.hash = address;
}

/** Return a `go` for the end of a request, which does nothing once the user has left the view. */
export function useGo() {
  const isMounted = useIsMounted();
  // After a click on a link, the view stays until `hashchange`, and a response can come first.
  const view = () => to(route().path);
  const [own] = useState(view);
  return (/** @type {string} */ address) => isMounted() && view() === own && go(address);
}

/** @returns {Route} */
export function useRoute() {
  const [current, setCurrent] = useState(route);
  // A normal effect runs after the next frame, and would miss a change until then.
  useLayoutEffect(() => {
    const follow = () => setCurrent(route());
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  return current;
}

/**
 * Change filters without a new entry in the history of the browser.
 * @param {Record<string, string>} changes
 */
export function setQuery(changes) {
  const { path, query } = route();
  const all = { ...Object.fromEntries(query), ...changes };
  history.replaceState(null, "", to(path, all));
  dispatchEvent(new HashChangeEvent("hashchange"));
}
