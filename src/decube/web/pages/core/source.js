// Live data sources. A source runs while at least one component subscribes to it.
import { useLayoutEffect, useState } from "./html.js";
import { onSession, token } from "./session.js";

/** How long a source without subscribers keeps running, for the next view. */
const KEPT_MS = 3_000;
/** Browsers open few connections to a server, and hidden tabs share them. */
const HIDDEN_MS = 1_000;
/** The minimum time between renders. The first change of a burst is rendered at once. */
const DRAWN_MS = 100;
const AGAIN_MS_MIN = 500;
const AGAIN_MS_MAX = 10_000;
/** A role can be granted at any time, but each denial is an entry of the audit log. */
const DENIED_MS = 30_000;
const SHARED_MAX = 20;

/** @type {Set<() => void>} restart the running sources */
const restarts = new Set();

/** Open all streams again. */
export function reconnect() {
  for (const restart of [...restarts]) restart();
}

onSession(reconnect);

export class Source {
  constructor() {
    /** @type {import("./api.js").Failure | null} */
    this.failure = null;
    this.isLoaded = false;
    /** Whether several views can show this source. */
    this.isShared = true;
    /** @type {Set<() => void>} */
    this.listeners = new Set();
    this.isScheduled = false;
    /** @type {AbortController | null} */
    this.running = null;
    this.ending = 0;
    this.hiding = 0;
    this.drawnMs = 0;
  }

  /**
   * Follow the data until the signal. It is called again when it ends or throws.
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  async follow(signal) {
    void signal;
  }

  /** @param {() => void} listener */
  subscribe(listener) {
    this.listeners.add(listener);
    clearTimeout(this.ending);
    // Only running sources may have listeners on the document, which would keep them in memory.
    if (this.listeners.size === 1) document.addEventListener("visibilitychange", this.#hidden);
    if (!this.running) this.#begin();
    return () => {
      this.listeners.delete(listener);
      if (this.listeners.size) return;
      document.removeEventListener("visibilitychange", this.#hidden);
      clearTimeout(this.hiding);
      this.ending = setTimeout(() => this.#end(), this.isShared ? KEPT_MS : 0);
    };
  }

  /** Render all subscribers, with a rate limit. */
  changed() {
    if (this.isScheduled) return;
    this.isScheduled = true;
    const draw = () => {
      this.isScheduled = false;
      this.drawnMs = performance.now();
      for (const listener of [...this.listeners]) listener();
    };
    const wait = Math.max(0, this.drawnMs + DRAWN_MS - performance.now());
    setTimeout(draw, wait);
  }

  /** Pause while the tab is hidden for longer. */
  #hidden = () => {
    clearTimeout(this.hiding);
    if (document.hidden) this.hiding = setTimeout(() => this.#end(), HIDDEN_MS);
    else if (this.listeners.size && !this.running) this.#begin();
  };

  #begin() {
    const running = new AbortController();
    this.running = running;
    restarts.add(this.restart);
    void this.#run(running.signal);
  }

  #end() {
    restarts.delete(this.restart);
    this.running?.abort();
    this.running = null;
  }

  /** Open the stream again at once. */
  restart = () => {
    this.#end();
    if (this.failure?.status !== 0) this.failure = null;
    if (this.listeners.size) this.#begin();
  };

  /** @param {AbortSignal} signal */
  async #run(signal) {
    let wait = AGAIN_MS_MIN;
    while (!signal.aborted) {
      const began = performance.now();
      try {
        await this.follow(signal);
      } catch (error) {
        if (signal.aborted) return;
        this.failure = /** @type {any} */ (error);
        this.changed();
        if (this.failure?.status === 403 && token()) {
          await new Promise((done) => setTimeout(done, DENIED_MS));
          continue;
        }
        // A retry would get the same response. Not so a 404, which proxies send during a restart.
        if (this.failure && [401, 403, 405].includes(this.failure.status)) return;
      }
      wait =
        performance.now() - began > AGAIN_MS_MAX ? AGAIN_MS_MIN : Math.min(2 * wait, AGAIN_MS_MAX);
      await new Promise((done) => setTimeout(done, wait));
    }
  }
}

/**
 * Return a function that finds the source with a name, or makes it. Of those that no view shows, only
 * the latest stay, and none after a sign-in or sign-out.
 * @template {Source} S
 * @returns {(name: string, make: () => S) => S}
 */
export function shared() {
  /** @type {Map<string, S>} */
  const sources = new Map();
  onSession(() => sources.clear());
  return (name, make) => {
    const source = sources.get(name) ?? make();
    sources.delete(name);
    for (const [other, { running }] of sources) {
      if (sources.size < SHARED_MAX) break;
      if (!running) sources.delete(other);
    }
    sources.set(name, source);
    return source;
  };
}

/**
 * Render a component again whenever a source changes, if there is one.
 * @template {Source | null} S
 * @param {S} source
 * @returns {S}
 */
export function useSource(source) {
  const [, draw] = useState(0);
  // A normal effect runs after the next frame, and would miss a change until then.
  useLayoutEffect(() => source?.subscribe(() => draw((count) => count + 1)), [source]);
  return source;
}
