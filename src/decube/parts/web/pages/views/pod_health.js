// Whether a pod needs attention, and why.

const START_MS = 60_000;
const STARTING = ["Pending", "ContainerCreating", "PodInitializing"];

/** @typedef {import("../core/kubernetes.js").Row} Row */
/** @typedef {{name: string}[]} Columns */

/**
 * Return the problem of a pod, or "", from the row that kubectl shows.
 * @param {Row} row
 * @param {{status: number, ready: number}} indexes of these columns
 * @param {number} now
 */
function troubleOf({ cells, metadata }, indexes, now) {
  const status = String(cells[indexes.status]);
  if (["Completed", "Succeeded", "Terminating"].includes(status)) return "";
  const [ready, total] = String(cells[indexes.ready]).split("/");
  const isRunning = status === "Running";
  if (isRunning && ready === total) return "";
  const isNew = now - Date.parse(metadata.creationTimestamp) < START_MS;
  if (isNew && (isRunning || STARTING.includes(status))) return "";
  return isRunning ? `${ready} of ${total} ready` : status;
}

/** @typedef {{row: Row, trouble: string}} Trouble */

/**
 * The latest results by their list, because several views show them. The list must not stay for this.
 * @type {WeakMap<Row[], {now: number, found: Trouble[]}>}
 */
const cache = new WeakMap();

/**
 * Return the pods that need attention, with the reason.
 * @param {Row[]} rows @param {Columns} columns @param {number} now
 * @returns {Trouble[]}
 */
export function problemsOf(rows, columns, now) {
  const before = cache.get(rows);
  if (before?.now === now) return before.found;
  const indexOf = (name) => columns.findIndex((column) => column.name === name);
  const indexes = { status: indexOf("Status"), ready: indexOf("Ready") };
  const found = rows.flatMap((row) => {
    const trouble = troubleOf(row, indexes, now);
    return trouble ? [{ row, trouble }] : [];
  });
  cache.set(rows, { now, found });
  return found;
}

/** Explain what a pod waits for or why it failed, in the words of the cluster. @param {any} pod */
export function reasonsOf({ spec, status = {} }) {
  const { initContainerStatuses = [], containerStatuses = [], conditions = [] } = status;
  const unscheduled = conditions.find(
    (condition) => condition.type === "PodScheduled" && condition.status !== "True",
  );
  const reasons = [
    [status.reason, status.message].filter(Boolean).join(": "),
    // The scheduler's note about preemption adds nothing.
    unscheduled &&
      `No node takes it: ${(unscheduled.message || unscheduled.reason).replace(/ preemption: .*/s, "")}`,
    ...[...initContainerStatuses, ...containerStatuses].map(reasonOf),
  ].filter(Boolean);
  if (!reasons.length && spec.nodeName && !containerStatuses.length) {
    reasons.push(`${spec.nodeName} does not start it`);
  }
  const ready = conditions.find((condition) => condition.type === "Ready");
  if (!reasons.length && ready?.status === "False" && status.phase !== "Succeeded") {
    reasons.push(ready.message || ready.reason || `It is not ready on ${spec.nodeName}`);
  }
  return reasons;
}

/** Explain why a node is not ready. @param {any} node */
export function reasonsOfNode({ status = {} }) {
  const ready = (status.conditions ?? []).find((condition) => condition.type === "Ready");
  if (!ready) return ["It has not reported its state yet"];
  return ready.status === "True" ? [] : [ready.message || ready.reason];
}

/** @param {any} container its status @returns {string} */
function reasonOf({ name, state = {}, lastState = {}, ready, started }) {
  const ended = state.terminated ?? lastState.terminated;
  const isBad = ended && (ended.exitCode !== 0 || ended.signal);
  const end = isBad ? `${name} ended with exit code ${ended.exitCode}${detailOf(ended)}` : "";
  if (state.waiting && !["ContainerCreating", "PodInitializing"].includes(state.waiting.reason)) {
    const { reason, message } = state.waiting;
    return [end, message || `${name} waits: ${reason}`].filter(Boolean).join("; ");
  }
  if (state.terminated) return end;
  if (state.running && !ready) {
    const check = started === false ? "startup" : "readiness";
    return `${name} runs, and its ${check} probe does not succeed`;
  }
  return "";
}

/** @param {{reason?: string, message?: string}} ended */
function detailOf({ reason, message }) {
  const useful = [reason === "Error" ? "" : reason, message].filter(Boolean).join(": ");
  return useful && ` (${useful.trim()})`;
}
