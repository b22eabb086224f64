// The duration of a job's run, so far if it still runs.
import { html } from "../core/html.js";
import { span, useNow } from "../show/time.js";

/** @param {any} run @param {number} [now] @returns {number} NaN before its start */
export function secondsOf({ started_at: start, finished_at: end }, now = Date.now()) {
  return ((end ? Date.parse(end) : now) - Date.parse(start)) / 1000;
}

/** @param {{of: any}} props */
export function Duration({ of: run }) {
  // Only the duration of a running one moves.
  const now = useNow(run.finished_at ? Number.MAX_SAFE_INTEGER : undefined);
  const seconds = secondsOf(run, now);
  return html`<span>${Number.isNaN(seconds) ? "–" : span(seconds)}</span>`;
}
