// The long operations of all kinds. The server decides what the user sees and can cancel.
import { usePolled } from "./monitoring.js";

const OPERATIONS = "kubernetes/decube/v1/operations";
const POLL_MS = 2_000;

/** Follow the list. @param {Record<string, string>} filters */
export function useOperations(filters) {
  return usePolled(`${OPERATIONS}?${new URLSearchParams(filters)}`, POLL_MS);
}

/** Follow one operation. @param {{kind: string, id: string, namespace: string}} operation */
export function useOperation(operation) {
  return usePolled(pathOf(operation), POLL_MS);
}

/** @param {{kind: string, id: string, namespace: string}} operation @param {string} [action] */
export function pathOf({ kind, id, namespace }, action = "") {
  const name = [kind, id].map(encodeURIComponent).join("/");
  return `${OPERATIONS}/${name}${action}?${new URLSearchParams({ namespace })}`;
}
