// A diagram of related objects: owners, dependents, and the nodes of pods.
import { html } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import {
  commonKind,
  NODES,
  PODS,
  REPLICA_SETS,
  selectorOfName,
  table,
} from "../core/kubernetes.js";
import { selectorText } from "../core/object_list.js";
import { useAllowed } from "../core/permissions.js";
import { toKind, toObject } from "../core/router.js";
import { useSource } from "../core/source.js";
import { toneOf } from "../show/basics.js";
import { Diagram } from "../show/diagram.js";

const BOXES_MAX = 12;
const TONES = ["bad", "busy", "plain", "good"];

/** @typedef {import("../show/diagram.js").Box} Box */

/** The intermediate owner of a kind's pods, such as the ReplicaSet of a Deployment. */
const BETWEEN = {
  Deployment: REPLICA_SETS,
  CronJob: commonKind("jobs", "Job", "batch"),
};
const WITH_PODS = ["DaemonSet", "Job", "Pod", "ReplicaSet", "StatefulSet", ...Object.keys(BETWEEN)];

/** Return the uids of an object's owners. @param {any} row @returns {string[]} */
export function ownersOf({ metadata }) {
  return (metadata.ownerReferences ?? []).map((owner) => owner.uid);
}

/**
 * @param {any} object @param {any[]} between @param {any[]} pods
 * @param {(node: string) => string} stateOf
 * @returns {Box[][]}
 */
function columnsOf(object, between, pods, stateOf) {
  const { metadata, kind, apiVersion } = object;
  const references = metadata.ownerReferences ?? [];
  const owners = references.map((owner) =>
    boxOf(owner.kind, owner.apiVersion, { ...metadata, ...owner }),
  );
  // The phase of a pod that fails again and again is Running.
  const state = kind === "Pod" ? pods[0]?.status : object.status?.phase;
  const own = boxOf(kind, apiVersion, metadata, state, references);
  const parts = between.map((row) => {
    const { kind: madeKind, group } = BETWEEN[/** @type {keyof typeof BETWEEN} */ (kind)];
    return boxOf(madeKind, `${group}/v1`, row.metadata, "", row.metadata.ownerReferences);
  });
  const shown = pods.slice(0, BOXES_MAX);
  const left = pods.length - shown.length;
  const nodes = new Map();
  for (const { metadata: pod, node } of shown) {
    if (!node || node === "<none>") continue;
    const box = nodes.get(node) ?? boxOf("Node", "v1", { name: node, uid: node }, stateOf(node));
    box.from.push(pod.uid);
    nodes.set(node, box);
  }
  const boxes = shown.map((pod) =>
    boxOf("Pod", "v1", pod.metadata, pod.status, pod.metadata.ownerReferences),
  );
  if (left > 0) boxes.push(moreBox(left, metadata, between.at(0)?.metadata));
  const columns = [owners, [own], parts, kind === "Pod" ? [] : boxes, [...nodes.values()]];
  return columns.filter((column) => column.length);
}

/** Stands for the pods that are not drawn. @returns {Box} */
function moreBox(left, { uid, namespace, name }, part) {
  const href = toKind(PODS, { namespace, q: part?.name ?? name });
  const from = [part?.uid ?? uid];
  return { id: "more", kind: "Pods", name: `${left} more`, state: "", from, href };
}

/** @param {string} kind @param {string} apiVersion @returns {Box} */
function boxOf(kind, apiVersion, metadata, state = "", owners = []) {
  const group = apiVersion.split("/").at(-2) ?? "";
  const known = kinds.all.find((candidate) => candidate.kind === kind && candidate.group === group);
  const { resource = `${kind.toLowerCase()}s`, isNamespaced = true } = known ?? {};
  const namespace = isNamespaced ? metadata.namespace : "";
  const href = toObject({ group, resource }, { namespace, name: metadata.name });
  const from = owners.map((owner) => owner.uid);
  return { id: metadata.uid, kind, name: metadata.name, state, from, href };
}

/** Return a label selector that all pods of a workload match. @param {any} object */
export function podSelectorOf({ apiVersion, kind, spec }) {
  // A custom kind can have the same name, and any value as its selector.
  if (!/^(apps|batch)\//.test(apiVersion)) return "";
  return kind === "CronJob" ? "batch.kubernetes.io/job-name" : selectorText(spec.selector);
}

/** Return the intermediate owners of the pods of a Deployment or a CronJob. @param {any} object */
export function useBetween(object) {
  const { metadata, kind } = object;
  const selector = kind === "Deployment" ? podSelectorOf(object) : "";
  const made = useSource(table(BETWEEN[kind], metadata.namespace, selector));
  return [...made.rows.values()].filter((row) => ownersOf(row).includes(metadata.uid));
}

/** @param {{object: any}} props */
export function Related({ object }) {
  const View = object.kind in BETWEEN ? IndirectDiagram : RelatedDiagram;
  return WITH_PODS.includes(object.kind) && html`<${View} object=${object} />`;
}

/** @param {{object: any}} props */
function IndirectDiagram({ object }) {
  return html`<${RelatedDiagram} object=${object} between=${useBetween(object)} />`;
}

/** @param {{object: any, between?: any[]}} props */
function RelatedDiagram({ object, between = [] }) {
  const { metadata, kind } = object;
  const fields = kind === "Pod" ? selectorOfName(metadata.name) : "";
  const source = useSource(table(PODS, metadata.namespace, podSelectorOf(object), fields));
  const nodeStateOf = useNodeStates();
  const ids = new Set([metadata.uid, ...between.map((row) => row.metadata.uid)]);
  const pods = [...source.rows.values()]
    .filter((row) => [row.metadata.uid, ...ownersOf(row)].some((uid) => ids.has(uid)))
    .map((row) => ({
      metadata: row.metadata,
      status: source.cell(row, "Status"),
      node: source.cell(row, "Node"),
    }))
    .sort((a, b) => TONES.indexOf(toneOf(a.status)) - TONES.indexOf(toneOf(b.status)));
  const owners = new Set(pods.flatMap(ownersOf));
  // Old ReplicaSets stay for a rollback, without pods.
  const busy = between.filter((row) => owners.has(row.metadata.uid));
  const columns = columnsOf(object, busy, pods, nodeStateOf);
  if (columns.length < 2) return null;
  return html`<h2>Related</h2><${Diagram} columns=${columns} label="Related objects" />`;
}

/** Return a function that gives the state of a node, or "" to a user who may not watch nodes. */
function useNodeStates() {
  const isAllowed = useAllowed({ verb: "watch", group: "", resource: "nodes" });
  const nodes = table(NODES);
  useSource(isAllowed ? nodes : null);
  return (/** @type {string} */ name) => {
    const found = nodes.list.find((row) => row.metadata.name === name);
    return found ? nodes.cell(found, "Status") : "";
  };
}
