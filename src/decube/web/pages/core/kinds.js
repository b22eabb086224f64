// The kinds that the server has, also custom ones. Views need watches, so kinds without are left out.
import { call } from "./api.js";
import { commonKind, EVENTS, NODES, PODS } from "./kubernetes.js";
import { Source } from "./source.js";

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const AGAIN_MS = 60_000;

/** Kinds that every server has, for views that need not wait for the list. */
const COMMON = [
  PODS,
  NODES,
  EVENTS,
  commonKind("services", "Service"),
  commonKind("deployments", "Deployment", "apps"),
];

class Kinds extends Source {
  /** @type {import("./kubernetes.js").Kind[]} */
  all = [];

  /** @param {AbortSignal} signal */
  async follow(signal) {
    while (!signal.aborted) {
      await this.read(signal);
      await new Promise((done) => setTimeout(done, AGAIN_MS));
    }
  }

  /** Read the kinds now. Throws `Failure`. @param {AbortSignal} [signal] */
  async read(signal) {
    const [core, groups] = await Promise.all(
      ["kubernetes/api", "kubernetes/apis"].map((path) =>
        call(path, { accept: DISCOVERY, signal }),
      ),
    );
    this.all = [...core.items, ...groups.items].flatMap(kindsOf);
    this.isLoaded = true;
    this.failure = null;
    this.changed();
  }

  /** @param {string} resource @param {string} group */
  find(resource, group) {
    const known = this.isLoaded ? this.all : COMMON;
    return known.find((candidate) => candidate.resource === resource && candidate.group === group);
  }
}

/** @param {any} group @returns {import("./kubernetes.js").Kind[]} */
function kindsOf(group) {
  // The preferred version comes first. Some resources are only in others.
  const all = group.versions.flatMap(({ version, resources }) =>
    resources
      .filter((entry) => entry.verbs?.includes("watch"))
      .map((entry) => ({ ...entry, version })),
  );
  return all
    .filter((entry, index) => all.findIndex((other) => other.resource === entry.resource) === index)
    .map((entry) => ({
      group: group.metadata.name ?? "",
      version: entry.version,
      resource: entry.resource,
      kind: entry.responseKind.kind,
      isNamespaced: entry.scope === "Namespaced",
      verbs: entry.verbs,
      shortNames: entry.shortNames ?? [],
      subresources: (entry.subresources ?? []).map(({ subresource }) => subresource),
    }));
}

export const kinds = new Kinds();
