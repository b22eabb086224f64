// A diagram of related objects: owners, dependents, and the nodes of pods.
import { html } from "../core/html.js";
import { commonKind, NODES, PODS, table } from "../core/kubernetes.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { isNarrow, State, toneOf } from "../show/basics.js";

const BOXES_MAX = 12;
const WIDTH = 200;
const GAP = 44;
const HEIGHT = 44;
const STEP = 54;
const TONES = ["bad", "busy", "plain", "good"];

/**
 * @typedef {object} Box
 * @property {string} id
 * @property {string} kind
 * @property {string} name
 * @property {string} href
 * @property {string} state
 * @property {string[]} from ids of the boxes to its left
 */

/** The intermediate owner of a kind's pods, such as the ReplicaSet of a Deployment. */
const BETWEEN = {
  Deployment: commonKind("replicasets", "ReplicaSet", "apps"),
  CronJob: commonKind("jobs", "Job", "batch"),
};
const WITH_PODS = ["DaemonSet", "Job", "Pod", "ReplicaSet", "StatefulSet", ...Object.keys(BETWEEN)];

/** @param {any} row @param {string[]} ids */
export function isOwned({ metadata }, ids) {
  return (metadata.ownerReferences ?? []).some((owner) => ids.includes(owner.uid));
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
  const href = to(["kubernetes", "core", "pods"], { namespace, q: part?.name ?? name });
  const from = [part?.uid ?? uid];
  return { id: "more", kind: "Pods", name: `${left} more`, state: "", from, href };
}

/** @param {string} kind @param {string} apiVersion @returns {Box} */
function boxOf(kind, apiVersion, metadata, state = "", owners = []) {
  const group = apiVersion.includes("/") ? apiVersion.split("/")[0] : "core";
  const path = ["kubernetes", group, `${kind.toLowerCase()}s`, metadata.namespace || "-"];
  const href = to([...path, metadata.name]);
  const from = owners.map((owner) => owner.uid);
  return { id: metadata.uid, kind, name: metadata.name, state, from, href };
}

/** Return the intermediate owners of an object's pods. @param {any} object */
export function useBetween({ metadata, kind }) {
  const kindBetween = BETWEEN[/** @type {keyof typeof BETWEEN} */ (kind)];
  const made = useSource(table(kindBetween ?? PODS, metadata.namespace));
  return kindBetween ? [...made.rows.values()].filter((row) => isOwned(row, [metadata.uid])) : [];
}

/** @param {{object: any}} props */
export function Related({ object }) {
  return WITH_PODS.includes(object.kind) && html`<${Diagram} object=${object} />`;
}

/** @param {{object: any}} props */
function Diagram({ object }) {
  const { metadata, kind } = object;
  const source = useSource(table(PODS, metadata.namespace));
  const nodes = useSource(table(NODES));
  const between = useBetween(object);
  const ids = [metadata.uid, ...between.map((row) => row.metadata.uid)];
  const pods = [...source.rows.values()]
    .filter((row) => (kind === "Pod" ? row.metadata.uid === metadata.uid : isOwned(row, ids)))
    .map((row) => ({
      metadata: row.metadata,
      status: source.cell(row, "Status"),
      node: source.cell(row, "Node"),
    }))
    .sort((a, b) => TONES.indexOf(toneOf(a.status)) - TONES.indexOf(toneOf(b.status)));
  // Old ReplicaSets stay for a rollback, without pods.
  const busy = between.filter((row) => pods.some((pod) => isOwned(pod, [row.metadata.uid])));
  const stateOf = (name) => {
    const found = nodes.list.find((row) => row.metadata.name === name);
    return found ? nodes.cell(found, "Status") : "";
  };
  const columns = columnsOf(object, busy, pods, stateOf);
  if (columns.length < 2) return null;
  return html`<h2>Related</h2>
    ${isNarrow() ? html`<${Lines} boxes=${columns.flat()} />` : html`<${Drawing} columns=${columns} />`}`;
}

/** The same as text, for narrow screens. @param {{boxes: Box[]}} props */
function Lines({ boxes }) {
  return html`<ul class="list">${boxes.map(
    ({ id, kind, name, href, state }) => html`<li key=${id}><span class="soft">${kind}</span>
      <a href=${href}>${name}</a>${state && html`<${State}>${state}<//>`}</li>`,
  )}</ul>`;
}

/** @param {{columns: Box[][]}} props */
function Drawing({ columns }) {
  const rows = Math.max(...columns.map((column) => column.length));
  const positions = new Map();
  for (const [x, column] of columns.entries()) {
    for (const [y, box] of column.entries()) {
      const top = ((rows - column.length) * STEP) / 2 + y * STEP;
      positions.set(box.id, { x: x * (WIDTH + GAP), y: top });
    }
  }
  const width = columns.length * (WIDTH + GAP) - GAP;
  const height = rows * STEP;
  return html`<div class="diagram" tabindex="0" role="region" aria-label="Related objects">
    <svg viewBox="0 0 ${width} ${height}" width=${width} height=${height} role="group"
      aria-label="Diagram of related objects">
      ${columns.flat().flatMap((box) =>
        box.from
          .filter((id) => positions.has(id))
          .map((id) => {
            const start = positions.get(id),
              end = positions.get(box.id);
            const [x1, y1, x2, y2] = [
              start.x + WIDTH,
              start.y + HEIGHT / 2,
              end.x,
              end.y + HEIGHT / 2,
            ];
            const line = `M${x1} ${y1}C${x1 + GAP / 2} ${y1} ${x2 - GAP / 2} ${y2} ${x2} ${y2}`;
            return html`<path key=${id + box.id} d=${line} />`;
          }),
      )}
      ${columns.flat().map((box) => {
        const { x, y } = positions.get(box.id);
        const name = box.name.length > 26 ? `…${box.name.slice(-25)}` : box.name;
        return html`<a key=${box.id} href=${box.href} class=${toneOf(box.state)}>
          <title>${box.kind} ${box.name} ${box.state}</title>
          <rect x=${x + 0.5} y=${y + 0.5} width=${WIDTH - 1} height=${HEIGHT - 1} rx="5" />
          <text class="kind" x=${x + 9} y=${y + 16}>${box.kind}${box.state && `, ${box.state}`}</text>
          <text x=${x + 9} y=${y + 33}>${name}</text></a>`;
      })}
    </svg></div>`;
}
