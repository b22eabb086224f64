// The progress of an action, shown below the buttons until its result is reached.
import { call } from "../core/api.js";
import { html, useEffect, useMemo, useState } from "../core/html.js";
import { WatchedObject } from "../core/kubernetes.js";
import { useSource } from "../core/source.js";
import { pathOfObject } from "../core/writes.js";
import { sentence } from "../show/basics.js";

/**
 * @typedef {object} Status
 * @property {"busy" | "good" | "bad"} tone
 * @property {string} text
 * @property {number} [done]
 * @property {number} [total]
 */

/**
 * The props of an action's dialog.
 * @typedef {object} DialogProps
 * @property {import("../core/kubernetes.js").Kind} kind
 * @property {any} object
 * @property {() => void} onClose
 * @property {(progress: (object: any) => any) => void} onStart takes what renders the progress
 */

/** @param {{label: any, status: Status}} props */
export function Progress({ label, status: { tone, text, done, total } }) {
  const amount = total ? { value: done, max: total } : {};
  return html`<strong class=${tone}>${label}</strong> ${sentence(text)}.
    ${tone === "busy" && html`<progress aria-label="Progress" ...${amount} />`}`;
}

/** @param {string} text @param {number} [done] @param {number} [total] @returns {Status} */
export function busy(text, done, total) {
  return { tone: "busy", text, done, total };
}

/** @param {number} number @param {string} [noun] */
export function counted(number, noun = "pod") {
  return `${number} ${noun}${number === 1 ? "" : "s"}`;
}

const NOT_OBSERVED = busy("waiting for the controller");

/** Whether an object includes a write, and its controller has seen it. */
function hasObserved({ metadata, status }, written) {
  if (Number(metadata.resourceVersion) < Number(written.metadata.resourceVersion)) return false;
  return status?.observedGeneration >= metadata.generation;
}

/** Return what renders the rollout that a write started. @param {string} label @param {any} written */
export function followRollout(label, written) {
  return (object) => {
    const status = hasObserved(object, written) ? rolloutStatus(object) : NOT_OBSERVED;
    return html`<${Progress} label=${label} status=${status} />`;
  };
}

/** Return the state of a rollout, like `kubectl rollout status`. @returns {Status} */
function rolloutStatus({ kind, spec, status }) {
  if (spec.paused) return busy("the rollout is paused");
  const failure = failureOf(status);
  if (failure) return failure;
  const isDaemonSet = kind === "DaemonSet";
  const desired = (isDaemonSet ? status.desiredNumberScheduled : spec.replicas) ?? 0;
  const updated = (isDaemonSet ? status.updatedNumberScheduled : status.updatedReplicas) ?? 0;
  const available = (isDaemonSet ? status.numberAvailable : status.availableReplicas) ?? 0;
  // A StatefulSet's pods below the partition stay as they are.
  const toUpdate = Math.max(0, desired - (spec.updateStrategy?.rollingUpdate?.partition ?? 0));
  if (updated < toUpdate) {
    const advice = isBlockedByUnreadyPod(kind, spec, available)
      ? ". A StatefulSet waits for a pod that is not ready: delete it if it has the old template"
      : "";
    const text =
      spec.updateStrategy?.type === "OnDelete"
        ? ". With the strategy OnDelete, the others change when you delete them"
        : advice;
    return busy(`${updated} of ${counted(toUpdate)} updated${text}`, updated, toUpdate);
  }
  const old = kind === "Deployment" ? (status.replicas ?? 0) - updated : 0;
  if (old > 0) return busy(`${counted(old, "old pod")} left`, updated, updated + old);
  const text = `${available} of ${counted(desired)} available`;
  return available < desired ? busy(text, available, desired) : { tone: "good", text };
}

/** Whether a StatefulSet may need what Kubernetes' manual calls a forced rollback. */
function isBlockedByUnreadyPod(kind, spec, available) {
  return (
    kind === "StatefulSet" && spec.podManagementPolicy !== "Parallel" && available < spec.replicas
  );
}

/** @returns {Status | undefined} */
function failureOf({ conditions = [] }) {
  const failed = conditions.find(
    ({ type, status, reason }) =>
      reason === "ProgressDeadlineExceeded" || (type === "ReplicaFailure" && status === "True"),
  );
  return failed && { tone: "bad", text: (failed.message ?? failed.reason).replace(/\.$/, "") };
}

/** @param {{kind: DialogProps["kind"], object: any, written: any}} props `written` is a Scale */
export function ScaleProgress({ kind, object, written }) {
  // Only its Scale says where a custom resource has its replicas.
  const isBuiltIn = ["", "apps"].includes(kind.group);
  const [scale, setScale] = useState(written);
  useEffect(() => {
    if (isBuiltIn) return;
    const request = new AbortController();
    // After a failure, the next change of the object asks again.
    call(pathOfObject(kind, object, "scale"), { signal: request.signal }).then(setScale, () => {});
    return () => request.abort();
  }, [object.metadata.resourceVersion]);
  const builtIn = () =>
    hasObserved(object, written)
      ? (failureOf(object.status) ?? scaleStatus(object, object.status.readyReplicas, "ready"))
      : NOT_OBSERVED;
  const status = isBuiltIn ? builtIn() : scaleStatus(scale, scale.status?.replicas, "created");
  return html`<${Progress} label="Scaled." status=${status} />`;
}

/** @returns {Status} */
function scaleStatus({ spec, status }, reached = 0, state = "") {
  const desired = spec.replicas ?? 0;
  const surplus = (status?.replicas ?? 0) - desired;
  if (surplus > 0) return busy(`${counted(surplus, "replica")} to remove`);
  const text = `${reached} of ${counted(desired, "replica")} ${state}`;
  return reached < desired ? busy(text, reached, desired) : { tone: "good", text };
}

/** @param {{kind: DialogProps["kind"], job: any, label: any}} props */
export function JobProgress({ kind, job: { metadata }, label }) {
  const { object, isLoaded, failure } = useSource(
    useMemo(() => new WatchedObject(kind, metadata.namespace, metadata.name, true), [metadata.uid]),
  );
  /** @type {Status} */
  let status = busy("the Job is starting");
  if (failure) status = { tone: "bad", text: `its state is unknown: ${failure.message}` };
  else if (object) status = jobStatus(object);
  else if (isLoaded) status = { tone: "good", text: "the Job was deleted" };
  return html`<${Progress} label=${label} status=${status} />`;
}

/** @returns {Status} */
function jobStatus({ spec, status: { conditions = [], active = 0, succeeded = 0 } = {} }) {
  /** @returns {any} */
  const condition = (name) =>
    conditions.find(({ type, status }) => type === name && status === "True");
  if (condition("Complete")) return { tone: "good", text: "the Job is complete" };
  const failed = condition("Failed");
  if (failed) return { tone: "bad", text: `the Job failed: ${failed.message ?? failed.reason}` };
  return busy(`${counted(active)} active, ${succeeded} succeeded`, succeeded, spec.completions);
}
