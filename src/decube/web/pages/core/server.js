// The state of the server, and notices that lists changed, from one stream for the whole page.
import { Failure } from "./api.js";
import { lines } from "./lines.js";
import { reconnect, Source } from "./source.js";

const SAMPLES_MAX = 300;
const REVISIONS_MAX = 2_000;
/** The server sends its state at least every 15 seconds. */
const SILENCE_MS_MAX = 45_000;

/**
 * @typedef {object} Sample
 * @property {number} at in seconds
 * @property {number} writes a second
 * @property {number} requests a second
 */

class Server extends Source {
  /** @type {any} the latest state, null before the first one */
  state = null;
  /** @type {Sample[]} */
  samples = [];
  /** @type {{revision: number, at: number}[]} revisions of the store at times in milliseconds */
  revisions = [];
  /** @type {Map<string, Set<() => void>>} */
  readers = new Map();
  #before = /** @type {{at: number, state: any} | null} */ (null);

  /** @param {AbortSignal} signal */
  async follow(signal) {
    let timer = 0;
    try {
      for await (const batch of lines("api/v1/live", { signal })) {
        clearTimeout(timer);
        timer = setTimeout(() => this.#silent(), SILENCE_MS_MAX);
        this.failure = null;
        for (const line of batch) {
          if (line.type === "STATE") this.#keep(line);
          else for (const name of line.resources) this.notify(name);
        }
        this.changed();
      }
    } finally {
      clearTimeout(timer);
    }
  }

  /** A lost network closes no connection, and the other streams are as dead as this one. */
  #silent() {
    this.failure = new Failure(0, "the server does not respond");
    this.changed();
    reconnect();
  }

  /**
   * Call a function whenever a list changed.
   * @param {string} resource such as "leases"
   * @param {() => void} reader
   */
  onChange(resource, reader) {
    const readers = this.readers.get(resource) ?? new Set();
    this.readers.set(resource, readers.add(reader));
    // The stream must be open, also while nothing shows the state itself.
    const stop = this.subscribe(() => {});
    return () => {
      readers.delete(reader);
      stop();
    };
  }

  /** Make all subscribers of a list reload it. @param {string} resource */
  notify(resource) {
    for (const reader of this.readers.get(resource) ?? []) reader();
  }

  /** @param {{time: string, state: any}} line */
  #keep({ time, state }) {
    this.state = state;
    this.isLoaded = true;
    // The navigation has entries for these APIs.
    document.body.dataset.apis = state.node.apis.join(" ");
    const at = Date.parse(time) / 1000;
    if (state.store.revision)
      this.revisions.push({ revision: state.store.revision, at: at * 1000 });
    // Old samples are thinned out while the page stays open.
    if (this.revisions.length > REVISIONS_MAX) {
      this.revisions = this.revisions.filter((_, place) => place % 2 === 0);
    }
    const before = this.#before;
    this.#before = { at, state };
    if (!before || at <= before.at) return;
    /** @param {(state: any) => number} count */
    const rate = (count) => Math.max(0, count(state) - count(before.state)) / (at - before.at);
    this.samples.push({
      at,
      writes: rate((current) => current.store.commands ?? 0),
      requests: rate((current) => current.requests),
    });
    if (this.samples.length > SAMPLES_MAX) this.samples.shift();
  }
}

export const server = new Server();

/** Return why a server is unhealthy, "" if it is healthy. @param {any} state */
export function troubleOf({ problem, alarm, node }) {
  if (problem) return problem;
  if (alarm) return `the alarm ${alarm} is raised: the store accepts no more data`;
  const isCopying = node.role === "standby" && !node.has_copy;
  return isCopying ? "this standby has no complete copy yet: its promotion would lose data" : "";
}

/** Whether the server has an optional API. The page names them before the first state arrives. */
export function has(/** @type {"jobs" | "kubernetes"} */ api) {
  return (document.body.dataset.apis ?? "").split(" ").includes(api);
}
