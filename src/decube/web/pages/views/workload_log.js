// The logs of all pods of a workload in one view. It follows pods as they come and go.
import { html, useLayoutEffect, useMemo, useState } from "../core/html.js";
import { PODS } from "../core/kubernetes.js";
import { areStreamsScarce } from "../core/lines.js";
import { MergedLog } from "../core/logs.js";
import { useObjects } from "../core/object_list.js";
import { useSource } from "../core/source.js";
import { Waiting } from "../show/basics.js";
import { LogLines } from "../show/log.js";
import { ownersOf, podSelectorOf, useBetween } from "./related.js";

const STREAMS_MAX = 20;
/** Without WebSockets, the page needs the browser's other connections for itself. */
const SCARCE_STREAMS_MAX = 2;
const WORKLOADS = /^(apps\/(daemonsets|deployments|replicasets|statefulsets)|batch\/(cron)?jobs)$/;

/** @typedef {import("../core/logs.js").Instance} Instance */

/** @param {import("../core/kubernetes.js").Kind} kind */
export function hasPods({ group, resource }) {
  return WORKLOADS.test(`${group}/${resource}`);
}

/** @param {{object: any}} props */
export function WorkloadLog({ object }) {
  if (object.kind === "CronJob") return html`<${CronJobLog} object=${object} />`;
  return html`<${PodsLog} object=${object} />`;
}

/** A CronJob has no selector. @param {{object: any}} props */
function CronJobLog({ object }) {
  const jobs = new Set(useBetween(object).map(({ metadata }) => metadata.uid));
  return html`<${PodsLog} object=${object}
    isIncluded=${(pod) => ownersOf(pod).some((uid) => jobs.has(uid))} />`;
}

/** @param {{object: any, isIncluded?: (pod: any) => boolean}} props */
function PodsLog({ object, isIncluded = () => true }) {
  const { metadata } = object;
  const source = useObjects(PODS, metadata.namespace, { labelSelector: podSelectorOf(object) });
  const [container, setContainer] = useState("");
  const all = instancesOf(source.items.filter(isIncluded));
  const names = new Set([container, ...all.map((instance) => instance.container)].filter(Boolean));
  const chosen = all.filter((instance) => !container || instance.container === container);
  const choice = html`<label>Container
    <select value=${container} onChange=${(event) => setContainer(event.target.value)}>
      <option value="">all</option>
      ${[...names].sort().map((name) => html`<option key=${name}>${name}</option>`)}
    </select></label>`;
  return html`<${Waiting} source=${source}>
    ${(container || names.size > 1) && html`<div class="filters">${choice}</div>`}
    <${Merged} key=${container} name=${metadata.name} instances=${chosen} /><//>`;
}

/** @param {{name: string, instances: Instance[]}} props */
function Merged({ name, instances }) {
  const log = useSource(useMemo(() => new MergedLog(), []));
  const followed = instances.slice(0, areStreamsScarce() ? SCARCE_STREAMS_MAX : STREAMS_MAX);
  useLayoutEffect(() => log.setInstances(followed));
  useLayoutEffect(() => () => log.setInstances([]), []);
  const [first, ...others] = log.failed;
  const failure = first && {
    message: `cannot read the log of ${first.instance.label}: ${first.failure?.message}`,
    hint: others.length > 0 && `${others.length} more cannot be read.`,
  };
  const status = html`<span class="soft">${extentOf(followed.length, instances.length)}</span>
    ${followed.length > 0 && html`<span class="soft">Each pod's own log has its earlier lines.</span>`}`;
  return html`<${LogLines} name=${name} lines=${log.texts} tools=${status} failure=${failure} />`;
}

/** @param {number} followed @param {number} all */
function extentOf(followed, all) {
  if (!all) return "waiting for a container to start";
  if (followed < all) return `following the newest ${followed} of ${all} containers`;
  return `following ${all} container${all === 1 ? "" : "s"}`;
}

/** Return the containers that have a log, those of the newest pod first. @param {any[]} pods @returns {Instance[]} */
function instancesOf(pods) {
  const order = ({ metadata }) => `${metadata.creationTimestamp} ${metadata.name}`;
  return pods
    .sort((a, b) => (order(a) < order(b) ? 1 : -1))
    .flatMap(
      ({ metadata: pod, status: { containerStatuses = [], initContainerStatuses = [] } }) => {
        const statuses = [...containerStatuses, ...initContainerStatuses];
        return statuses
          .filter(
            ({ state, lastState }) => state?.running || state?.terminated || lastState?.terminated,
          )
          .map(({ name, restartCount, state }) => ({
            pod,
            container: name,
            restartCount,
            isRunning: Boolean(state.running),
            label: statuses.length > 1 ? `${pod.name}/${name}` : pod.name,
          }));
      },
    );
}
