// What needs attention. The server evaluates it, and sends the whole list after each change.
import { lines } from "./lines.js";
import { to, toObject } from "./router.js";
import { Source, shared } from "./source.js";

/** The server's maximum. */
const MARKED_MAX = 1_000;
/** The views of DeCube's own resources. The server itself and its certificates have none. */
const VIEWS = {
  alertreceivers: "alerts",
  applications: "applications",
  backups: "backups",
  clusters: "clusters",
  executors: "executors",
  images: "images",
  jobsources: "jobs",
  keys: "keys",
  machineplans: "operations",
  replication: "standbys",
  schedules: "schedules",
  snapshots: "snapshots",
};

/**
 * @typedef {object} Problem
 * @property {string} kind
 * @property {string} resource
 * @property {string} name
 * @property {string} [namespace]
 * @property {string} [group] only of Kubernetes' objects; "" is the core group
 * @property {"error" | "warning"} severity
 * @property {string} reason
 * @property {string} message
 * @property {string} [next_step]
 * @property {string} [since]
 * @property {string} [title]
 * @property {string} source
 */

class Problems extends Source {
  /** @type {Problem[]} the first ones, errors before warnings */
  items = [];
  errors = 0;
  /** Also counts those that are not in `items`. */
  total = 0;
  /** @type {string[]} the areas that this user may not read */
  hidden = [];

  /** @param {URLSearchParams} query */
  constructor(query) {
    super();
    this.path = `api/v1/problems/watch?${query}`;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    for await (const batch of lines(this.path, { signal })) {
      const latest = batch.at(-1);
      if (!latest) continue;
      this.items = latest.problems;
      this.errors = latest.errors;
      this.total = latest.errors + latest.warnings;
      this.hidden = latest.hidden_sources;
      this.isLoaded = true;
      this.failure = null;
      this.changed();
    }
  }
}

/** @type {(name: string, make: () => Problems) => Problems} */
const sources = shared();

/** All problems. A workload stands for its pods. */
export function problems() {
  return sources("", () => new Problems(new URLSearchParams()));
}

/**
 * The problem of each object of a kind.
 * @param {import("./kubernetes.js").Kind} kind @param {string} namespace
 */
export function problemsOfKind({ resource, group, isNamespaced }, namespace) {
  const query = new URLSearchParams({
    resource: group ? `${resource}.${group}` : resource,
    namespace: isNamespaced ? namespace : "",
    limit: String(MARKED_MAX),
  });
  return sources(String(query), () => new Problems(query));
}

/** The problems of one area in a namespace. @param {string} source such as "backups" @param {string} namespace */
export function problemsOfSource(source, namespace) {
  const query = new URLSearchParams({ source, namespace, limit: String(MARKED_MAX) });
  return sources(String(query), () => new Problems(query));
}

/** Return the address of what has a problem, or "" if no view shows it. @param {Problem} problem */
export function addressOf({ group, resource, namespace = "", name }) {
  if (group !== undefined) return toObject({ group, resource }, { namespace, name });
  if (resource === "runs") return to(["runs", name]);
  if (resource === "applications" && namespace) return to([resource, namespace, name]);
  return Object.hasOwn(VIEWS, resource) ? to([VIEWS[resource]], { namespace }) : "";
}
