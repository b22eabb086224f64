// What servers keep outside the store: the history of usage, and the last logs of deleted pods.
import { call } from "./api.js";
import { useMemo } from "./html.js";
import { Source, useSource } from "./source.js";

export const MONITORING = "kubernetes/decube/v1/monitoring";

/** A response that is read again and again. */
export class Polled extends Source {
  /** @param {string} path @param {number} intervalMs */
  constructor(path, intervalMs) {
    super();
    this.path = path;
    this.intervalMs = intervalMs;
    this.isShared = false;
    /** @type {any} */
    this.value = null;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    while (!signal.aborted) {
      this.value = await call(this.path, { signal });
      this.isLoaded = true;
      this.failure = null;
      this.changed();
      await new Promise((done) => setTimeout(done, this.intervalMs));
    }
  }
}

/** Follow a response. @param {string} path @param {number} intervalMs */
export function usePolled(path, intervalMs) {
  return useSource(useMemo(() => new Polled(path, intervalMs), [path]));
}
