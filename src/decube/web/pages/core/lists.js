// Lists of DeCube's own API, read again when the server says that they changed.
import { call } from "./api.js";
import { server } from "./server.js";
import { Source, shared } from "./source.js";

const PAGES_MAX = 10;
const POLL_MS = 5_000;
/** Runs can change many times a second. The first change of a burst is read at once. */
const RUNS_PAUSE_MS = 1_000;
/** Lists that must also reload when another list changes. A missed time adds a finished run. */
const ALSO = { executors: ["runs"], runs: ["schedules"] };

/** @template T */
export class List extends Source {
  /** @type {T[]} */
  items = [];
  /** Whether there are more than the page reads. */
  isCut = false;

  /**
   * @param {string} resource its path below `api/v1/`, and the field of the response
   * @param {string} query its `limit` applies to the whole list
   */
  constructor(resource, query) {
    super();
    this.resource = resource;
    this.query = query;
    this.pauseMs = resource === "runs" ? RUNS_PAUSE_MS : 0;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    let wake = () => {};
    let isOld = false;
    const changed = () => {
      isOld = true;
      wake();
    };
    const stops = [this.resource, ...(ALSO[this.resource] ?? [])].map((name) =>
      server.onChange(name, changed),
    );
    signal.addEventListener("abort", changed);
    // The notices need a permission of their own, which a custom role can lack.
    const poll = setInterval(() => server.failure && changed(), POLL_MS);
    try {
      while (!signal.aborted) {
        isOld = false;
        await this.read(signal);
        this.failure = null;
        this.changed();
        if (this.pauseMs) await new Promise((done) => setTimeout(done, this.pauseMs));
        if (!isOld) await new Promise((done) => (wake = () => done(undefined)));
      }
    } finally {
      clearInterval(poll);
      signal.removeEventListener("abort", changed);
      for (const stop of stops) stop();
    }
  }

  /** Read the list now, after a change that the server does not report. */
  refresh() {
    server.notify(this.resource);
  }

  /** @param {AbortSignal} signal */
  async read(signal) {
    /** @type {T[]} */
    const items = [];
    let next = "";
    for (let page = 0; page === 0 || (next && page < PAGES_MAX); page += 1) {
      const query = new URLSearchParams(this.query);
      if (next) query.set("continue", next);
      const response = await call(`api/v1/${this.resource}?${query}`, { signal });
      items.push(...response[this.resource]);
      next = response.continue ?? "";
      if (query.has("limit") && items.length >= Number(query.get("limit"))) break;
    }
    this.items = items;
    this.isCut = next !== "";
    this.isLoaded = true;
  }
}

/** @type {(name: string, make: () => List<any>) => List<any>} */
const sharedList = shared();

/**
 * Return the list that all views share.
 * @param {string} resource
 * @param {string} [query]
 * @returns {List<any>}
 */
export function list(resource, query = "") {
  return sharedList(`${resource}?${query}`, () => new List(resource, query));
}

/** The role of the server and its peers, as a list with one item. @extends {List<any>} */
class Replication extends List {
  /** @param {AbortSignal} signal */
  async read(signal) {
    this.items = [await call("api/v1/replication", { signal })];
    this.isLoaded = true;
  }
}

export function replication() {
  return sharedList("replication", () => new Replication("replication", ""));
}

/** A run and its steps, as a list with one item. @extends {List<any>} */
class RunWithSteps extends List {
  /** @param {string} id */
  constructor(id) {
    super("runs", "");
    this.pauseMs = 0;
    this.path = `api/v1/runs/${encodeURIComponent(id)}/steps`;
  }

  /** @param {AbortSignal} signal */
  async read(signal) {
    this.items = [await call(this.path, { signal })];
    this.isLoaded = true;
  }
}

/** @param {string} id */
export function runWithSteps(id) {
  return sharedList(`runs/${id}`, () => new RunWithSteps(id));
}
