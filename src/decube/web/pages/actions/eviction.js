// Drains a node, like `kubectl drain --ignore-daemonsets`. It runs in the page, and ends with it.
import { call, Failure, request } from "../core/api.js";
import { NODES, PODS, pathOf } from "../core/kubernetes.js";
import { patchObject, pathOfObject } from "../core/writes.js";

const MIRROR = "kubernetes.io/config.mirror";
const METADATA_LIST = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
const POLL_MS = 1_000;
/** How long a pod waits after a rejected eviction, as in kubectl. */
const RETRY_MS = 5_000;
const TIMEOUT_MINUTES = 10;
const PARALLEL_MAX = 4;

/**
 * @typedef {object} Plan
 * @property {any[]} evicted
 * @property {any[]} skipped pods of DaemonSets and static pods, which would return at once
 * @property {any[]} unmanaged the evicted pods that nothing replaces: kubectl's `--force`
 * @property {any[]} withData those with an emptyDir: kubectl's `--delete-emptydir-data`
 */

/**
 * @typedef {object} Eviction
 * @property {any} pod
 * @property {"Pending" | "Blocked" | "Terminating" | "Evicted" | "Failed"} state
 * @property {string} [message]
 * @property {number} [retryMs] when to ask again
 */

/** @param {any} node */
function podsOn(node) {
  const query = new URLSearchParams({ fieldSelector: `spec.nodeName=${node.metadata.name}` });
  return `${pathOf(PODS)}?${query}`;
}

/** Return what a drain would do now. @param {any} node @returns {Promise<Plan>} */
export async function readPlan(node) {
  /** @type {Plan} */
  const plan = { evicted: [], skipped: [], unmanaged: [], withData: [] };
  for (const pod of (await call(podsOn(node))).items) {
    const { metadata, spec, status } = pod;
    // DeCube's own REST API stores such pods as data.
    if (!spec.containers?.length) continue;
    const isActive = !["Succeeded", "Failed"].includes(status?.phase);
    const controller = metadata.ownerReferences?.find((owner) => owner.controller);
    if (MIRROR in (metadata.annotations ?? {}) || (isActive && controller?.kind === "DaemonSet")) {
      plan.skipped.push(pod);
      continue;
    }
    plan.evicted.push(pod);
    if (isActive && !controller) plan.unmanaged.push(pod);
    if (isActive && spec.volumes?.some((volume) => volume.emptyDir)) plan.withData.push(pod);
  }
  return plan;
}

/** @param {any} node @param {boolean} isCordoned */
export function cordon(node, isCordoned) {
  return patchObject(NODES, node, { spec: { unschedulable: isCordoned || null } });
}

/**
 * Evict pods and wait until they are gone. A pod that is blocked or fails does not hold up the
 * others. Throws `Failure` if some remain, and the signal's reason.
 * @param {any} node @param {any[]} pods
 * @param {(evictions: Eviction[]) => void} report called after each change
 * @param {AbortSignal} signal
 */
export async function evictAll(node, pods, report, signal) {
  /** @type {Eviction[]} */
  const evictions = pods.map((pod) => ({ pod, state: "Pending" }));
  const having = (...states) => evictions.filter(({ state }) => states.includes(state));
  const deadlineMs = performance.now() + TIMEOUT_MINUTES * 60_000;
  for (;;) {
    report([...evictions]);
    if (!having("Pending", "Blocked", "Terminating").length) break;
    if (performance.now() > deadlineMs) {
      throw new Failure(408, `the drain did not finish in ${TIMEOUT_MINUTES} minutes`);
    }
    const due = having("Pending", "Blocked").filter(
      ({ retryMs = 0 }) => retryMs <= performance.now(),
    );
    const work = async () => {
      for (let next = due.shift(); next; next = due.shift()) {
        Object.assign(next, await evict(next.pod, signal));
        report([...evictions]);
      }
    };
    await Promise.all(Array.from({ length: PARALLEL_MAX }, work));
    await new Promise((done) => setTimeout(done, POLL_MS));
    await markGone(node, evictions, signal);
  }
  if (having("Failed").length) throw new Failure(409, "some pods could not be evicted");
}

/** @param {any} pod @param {AbortSignal} signal @returns {Promise<Omit<Eviction, "pod">>} */
async function evict(pod, signal) {
  const { name, namespace, uid } = pod.metadata;
  const body = {
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { name, namespace },
    deleteOptions: { preconditions: { uid } },
  };
  try {
    await request(pathOfObject(PODS, pod, "eviction"), { method: "POST", body, signal });
    return { state: "Terminating", message: "" };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const { status, causes } = error;
    // Only a cause names the disruption budget.
    const message = causes[0]?.message ?? error.message;
    if (status === 404) return { state: "Evicted", message: "" };
    // 429 is a disruption budget. After a 409, the next list shows whether the pod was replaced.
    const isTemporary =
      isInterruption(error) || status === 409 || causes[0]?.reason === "NamespaceTerminating";
    if (!isTemporary) return { state: "Failed", message };
    return { state: "Blocked", message, retryMs: performance.now() + RETRY_MS };
  }
}

/** @param {any} node @param {Eviction[]} evictions @param {AbortSignal} signal */
async function markGone(node, evictions, signal) {
  try {
    const { items } = await call(podsOn(node), { accept: METADATA_LIST, signal });
    const present = new Set(items.map(({ metadata }) => metadata.uid));
    for (const eviction of evictions) {
      if (present.has(eviction.pod.metadata.uid)) continue;
      Object.assign(eviction, { state: "Evicted", message: "" });
    }
  } catch (error) {
    if (!(error instanceof Failure && isInterruption(error))) throw error;
  }
}

/** @param {Failure} failure */
function isInterruption({ status }) {
  return [0, 429, 502, 503, 504].includes(status);
}
