// What the user may do with a job, a run, a schedule or a source. Only the server knows.
import { call } from "../../core/api.js";
import { useLayoutEffect, useRef } from "../../core/html.js";
import { pathOfNamed } from "../../core/job_names.js";
import { Source, shared, useSource } from "../../core/source.js";

/** The server sends no notice when a role changes. */
const REFRESH_MS = 30_000;

export class Actions extends Source {
  /** @type {string[]} */
  #allowed = [];
  /** @type {Record<string, string>} the reason against each action that is not allowed */
  denied = {};

  /** @param {string} path */
  constructor(path) {
    super();
    this.path = path;
  }

  /** It is false until the server has responded. @param {string} action */
  allows(action) {
    return this.#allowed.includes(action);
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const { allowed, denied } = await call(this.path, { signal });
    this.#allowed = allowed;
    this.denied = denied;
    this.failure = null;
    this.isLoaded = true;
    this.changed();
    await new Promise((done) => setTimeout(done, REFRESH_MS));
  }
}

/** @type {(path: string, make: () => Actions) => Actions} */
const sources = shared();

/**
 * @param {"jobs" | "jobsources" | "runs" | "schedules"} resource
 * @param {string} name the full name, or the id of a run
 * @param {string} [version] when it changes, the server is asked again
 */
export function useActions(resource, name, version = "") {
  const path = pathOfNamed(resource, name, "/actions");
  const actions = useSource(sources(path, () => new Actions(path)));
  const asked = useRef("");
  useLayoutEffect(() => {
    // A source that another view has left running can know an earlier version.
    if (asked.current || (version && actions.isLoaded)) actions.restart();
    asked.current = version;
  }, [version]);
  return actions;
}
