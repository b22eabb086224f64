// Pods of a server without the Kubernetes API, kept current by a watch of the REST API.
import { isServerError } from "./api.js";
import { lines } from "./lines.js";
import { Source, shared } from "./source.js";

/**
 * @typedef {object} PlainPod
 * @property {string} name
 * @property {string} namespace
 * @property {string} status a word that its client chose
 * @property {string} node_name
 * @property {string} created_at
 * @property {string} updated_at
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} annotations
 * @property {string} resource_version
 * @property {string} uid
 */

class PlainPods extends Source {
  /** @type {PlainPod[]} */
  list = [];
  /** @type {Map<string, PlainPod>} by uid */
  #pods = new Map();
  /** After which change the next watch starts, "" for all pods. */
  #version = "";

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const query = new URLSearchParams({ watch: "true", namespace: "*" });
    if (this.#version) query.set("resource_version", this.#version);
    const pods = this.#version ? this.#pods : new Map();
    try {
      await this.#watch(lines(`api/v1/pods?${query}`, { signal }), pods);
    } catch (error) {
      if (isServerError(error)) this.#version = "";
      throw error;
    }
  }

  /** @param {AsyncGenerator<any[]>} batches @param {Map<string, PlainPod>} pods */
  async #watch(batches, pods) {
    for await (const batch of batches) {
      for (const { type, pod, resource_version: version } of batch) {
        if (type === "ERROR") {
          this.#version = "";
          return;
        }
        if (type === "DELETED") pods.delete(pod.uid);
        else if (type !== "BOOKMARK") pods.set(pod.uid, pod);
        // Before the first bookmark the list is not complete.
        if (type === "BOOKMARK" || this.#version) this.#version = version;
      }
      if (!this.#version) continue;
      this.#pods = pods;
      this.list = [...pods.values()].sort((a, b) => (placeOf(a) < placeOf(b) ? -1 : 1));
      this.isLoaded = true;
      this.failure = null;
      this.changed();
    }
  }
}

/** @param {PlainPod} pod */
function placeOf({ namespace, name }) {
  return `${namespace}/${name}`;
}

/** @type {(name: string, make: () => PlainPods) => PlainPods} */
const sharedPods = shared();

export function plainPods() {
  return sharedPods("", () => new PlainPods());
}
