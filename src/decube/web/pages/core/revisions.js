// When revisions of the store were written. The store records no times, but the page sees its revision
// once a second, and each snapshot has a revision and a time.
import { list } from "./lists.js";
import { server } from "./server.js";

/** Changes that were seen within this time have one time, not two. */
const EXACT_MS = 20_000;

/** @typedef {{revision: number, at: number}} Point */

/**
 * Return the times between which a revision was written, null where none is known.
 * @param {number} revision
 * @returns {{after: number | null, before: number | null}} in milliseconds
 */
function boundsOf(revision) {
  /** @type {Point[]} */
  const snapshots = list("snapshots").items.map((snapshot) => ({
    revision: Number(snapshot.etcd_revision || Number.NaN),
    at: Date.parse(snapshot.created_at),
  }));
  let after = /** @type {number | null} */ (null);
  let before = /** @type {number | null} */ (null);
  for (const { revision: seen, at } of [...snapshots, ...server.revisions]) {
    if (seen < revision && at > (after ?? 0)) after = at;
    if (seen >= revision && at < (before ?? Number.POSITIVE_INFINITY)) before = at;
  }
  return { after, before };
}

/**
 * Say when a revision was written, as exactly as it is known.
 * @param {number} revision
 * @returns {{at?: string, text?: string}} a time, or a text
 */
export function timeOf(revision) {
  const { after, before } = boundsOf(revision);
  if (after !== null && before !== null && before - after < EXACT_MS) {
    return { at: new Date(before).toISOString() };
  }
  const [from, to] = [after, before].map((at) => at && new Date(at).toLocaleString());
  if (from && to) return { text: `between ${from} and ${to}` };
  return { text: to ? `before ${to}` : "" };
}
