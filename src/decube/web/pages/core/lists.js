// Lists of DeCube's own API, read again when the server says that they changed.
import { call } from "./api.js";
import { ALL, readGrants } from "./grants.js";
import { server } from "./server.js";
import { Source, shared } from "./source.js";

const PAGES_MAX = 10;
const POLL_MS = 5_000;
const ACTIVE_RUN_POLL_MS = 1_000;
/** Each scope is a request. */
const SCOPES_MAX = 50;
/** A run with more items or machines has a large response. */
const STEP_RUNS_UNPAUSED_MAX = 50;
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
  /** Whether the user's roles include nothing of it. */
  isDenied = false;
  pollMs = POLL_MS;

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
    let poll = 0;
    const pollLater = () => {
      poll = setTimeout(
        () => (server.failure || this.isDenied ? changed() : pollLater()),
        this.pollMs,
      );
    };
    try {
      while (!signal.aborted) {
        isOld = false;
        await this.read(signal);
        this.failure = null;
        this.changed();
        clearTimeout(poll);
        pollLater();
        if (this.pauseMs) await new Promise((done) => setTimeout(done, this.pauseMs));
        if (!isOld) await new Promise((done) => (wake = () => done(undefined)));
      }
    } finally {
      clearTimeout(poll);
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
    const { items, isCut } = await this.readPages(new URLSearchParams(this.query), signal);
    this.items = items;
    this.isCut = isCut;
    this.isLoaded = true;
  }

  /** @param {URLSearchParams} query @param {AbortSignal} signal */
  async readPages(query, signal) {
    /** @type {T[]} */
    const items = [];
    let next = "";
    for (let page = 0; page === 0 || (next && page < PAGES_MAX); page += 1) {
      if (next) query.set("continue", next);
      const response = await call(`api/v1/${this.resource}?${query}`, { signal });
      items.push(...response[this.resource]);
      next = response.continue ?? "";
      if (query.has("limit") && items.length >= Number(query.get("limit"))) break;
    }
    return { items, isCut: next !== "", next };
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

/** Jobs, runs or schedules, from all scopes in which the user may read them. @extends {List<any>} */
class ScopedList extends List {
  /** For runs: the value of `continue` that lists the older ones, or "". */
  next = "";

  /** @param {AbortSignal} signal */
  async read(signal) {
    const query = new URLSearchParams(this.query);
    const job = query.get("job");
    const own = await readGrants();
    const namespace = query.get("namespace") ?? ALL;
    // Without any role for jobs, the server's denial says which one to ask for.
    const granted = own.seesJobs ? own.scopesOf(this.resource, namespace) : [{ namespace }];
    const scopes = granted.filter(({ name }) => !job || !name || name === job);
    const parts = await Promise.all(
      scopes.slice(0, SCOPES_MAX).map((scope) => this.#readScope(scope, signal)),
    );
    let items = parts.flatMap((part) => part.items);
    if (this.resource === "runs") {
      // The ids of runs have one length, and grow with time. Below the end of one scope's pages,
      // the list would have gaps.
      this.next =
        parts
          .map(({ next }) => next)
          .sort()
          .at(-1) ?? "";
      items = items.filter(({ id }) => id >= this.next).sort((a, b) => (a.id < b.id ? 1 : -1));
    }
    this.items = items.slice(0, Number(query.get("limit") ?? items.length));
    this.isCut = scopes.length > SCOPES_MAX || parts.some((part) => part.isCut);
    this.isDenied = !scopes.length;
    this.isLoaded = true;
  }

  /** @param {import("./grants.js").Scope} scope @param {AbortSignal} signal */
  async #readScope({ namespace, name }, signal) {
    if (name && this.resource !== "runs") {
      return { items: await this.#readNamed(namespace, name, signal), isCut: false, next: "" };
    }
    const query = new URLSearchParams(this.query);
    query.set("namespace", namespace);
    if (name) query.set("job", name);
    return await this.readPages(query, signal);
  }

  /** @param {string} namespace @param {string} name @param {AbortSignal} signal */
  async #readNamed(namespace, name, signal) {
    const path = `api/v1/${this.resource}/${encodeURIComponent(name)}`;
    try {
      const { job, schedule, source } = await call(
        `${path}?${new URLSearchParams({ namespace })}`,
        {
          signal,
        },
      );
      return [job ?? schedule ?? source];
    } catch (error) {
      // A role can name what does not exist, or what is no valid name.
      if ([400, 404].includes(/** @type {any} */ (error).status)) return [];
      throw error;
    }
  }
}

/**
 * Like `list`, for what can belong to a namespace.
 * @param {"jobs" | "jobsources" | "runs" | "schedules"} resource
 * @param {Record<string, string>} [filters] empty ones are left out, but an empty `namespace` is global
 * @returns {ScopedList}
 */
export function scopedList(resource, { namespace = ALL, ...filters } = {}) {
  const filled = Object.entries(filters).filter(([, value]) => value);
  const query = String(new URLSearchParams([["namespace", namespace], ...filled]));
  const found = sharedList(`${resource}?${query}`, () => new ScopedList(resource, query));
  return /** @type {ScopedList} */ (found);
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
    const { run, steps } = await call(this.path, { signal });
    const isLarge = steps.some((step) => step.runs.length > STEP_RUNS_UNPAUSED_MAX);
    this.pauseMs = isLarge ? RUNS_PAUSE_MS : 0;
    this.pollMs = run.finished_at ? POLL_MS : ACTIVE_RUN_POLL_MS;
    this.items = [{ run, steps }];
    this.isLoaded = true;
  }
}

/** @param {string} id */
export function runWithSteps(id) {
  return sharedList(`runs/${id}`, () => new RunWithSteps(id));
}
