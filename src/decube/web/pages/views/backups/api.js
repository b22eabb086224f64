// The routes of `decube backups`.
import { call } from "../../core/api.js";
import { to } from "../../core/router.js";

export const BACKUPS = { group: "decube", resource: "backups" };
/** For a list, the server may have to read the location. */
export const LIST_POLL_MS = 10_000;

/** @param {string} namespace "" for all @param {string[]} rest */
export function pathOf(namespace, ...rest) {
  const parts = [namespace || "_", ...rest].map(encodeURIComponent);
  return `kubernetes/decube/v1/backups/${parts.join("/")}`;
}

/** Return the address of a backup, a restore or a verification. @param {{namespace: string, id: string}} record */
export function toBackup({ namespace, id }) {
  return to(["backups", namespace, id]);
}

/** Start an operation, and return its address. @param {string} path @param {object} [body] */
export async function start(path, body) {
  return toBackup(await call(path, { method: "POST", body }));
}
