// The summary of an object: its state, related objects, and its events.
import { html, useMemo } from "../core/html.js";
import { PODS, table } from "../core/kubernetes.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Pairs, State, Waiting } from "../show/basics.js";
import { Age } from "../show/time.js";
import { Events } from "./events.js";
import { ObjectTable } from "./objects.js";
import { Related } from "./related.js";
import { Ingress } from "./summaries/ingress.js";
import { linkTo } from "./summaries/links.js";
import { Node } from "./summaries/node.js";
import { PrinterColumns } from "./summaries/printer_columns.js";
import { Service } from "./summaries/service.js";
import { Claim, ConfigMap, Volume } from "./summaries/storage.js";
import { Workload } from "./summaries/workload.js";

/** What matters about each kind, by group and resource. Other kinds show their printer columns. */
const ESSENTIALS = {
  "/configmaps": ConfigMap,
  "/nodes": Node,
  "/persistentvolumeclaims": Claim,
  "/persistentvolumes": Volume,
  "/pods": () => null,
  "/secrets": () => null,
  "/services": Service,
  "apps/daemonsets": Workload,
  "apps/deployments": Workload,
  "apps/replicasets": Workload,
  "apps/statefulsets": Workload,
  "batch/cronjobs": Workload,
  "batch/jobs": Workload,
  "networking.k8s.io/ingresses": Ingress,
};

/** @param {{kind: import("../core/kubernetes.js").Kind, object: any}} props */
export function Summary({ kind: type, object: exact }) {
  // Exact 64-bit integers are objects that cannot be converted to text.
  const object = useMemo(() => JSON.parse(JSON.stringify(exact)), [exact]);
  const Essentials = ESSENTIALS[`${type.group}/${type.resource}`] ?? PrinterColumns;
  const { metadata, kind } = object;
  // A custom resource can have any value in any of these fields.
  const [spec, status] = [object.spec ?? {}, object.status ?? {}];
  const containers = type.group ? undefined : status.containerStatuses;
  const conditions = [status.conditions].flat().filter((condition) => condition?.type);
  // The phase of a pod that fails again and again is Running.
  const hasTrouble = status.phase === "Running" && containers?.some((one) => !one.ready);
  return html`
    <${DescriptionList} entries=${[
      ["Created", html`<${Age} of=${metadata.creationTimestamp} /> ago`],
      [
        "Phase",
        typeof status.phase === "string" &&
          html`<${State} tone=${hasTrouble ? "plain" : undefined}>${status.phase}<//>`,
      ],
      ["Node", linkTo("core/nodes", spec.nodeName)],
      ["Address", status.podIP],
      ["Replicas", Number.isInteger(spec.replicas) && replicasOf(type.group, spec, status)],
      ["Labels", metadata.labels && html`<${Pairs} of=${metadata.labels} />`],
    ].filter(([, value]) => value)} />
    <${Essentials} kind=${type} object=${object} />
    ${containers && html`<${Containers} all=${containers} />`}
    <${Related} object=${object} />
    ${conditions.length > 0 && html`<${Conditions} all=${conditions} />`}
    ${kind === "Node" && html`<${PodsOfNode} name=${metadata.name} />`}
    <h2>Events</h2><${Events} object=${object} />`;
}

/** @param {string} group @param {any} spec @param {any} status */
function replicasOf(group, { replicas }, { readyReplicas }) {
  // Built-in kinds omit a zero. A custom resource may not have the field at all.
  const ready = readyReplicas ?? (["", "apps"].includes(group) ? 0 : null);
  if (!Number.isInteger(ready)) return `${replicas} desired`;
  return html`<span class=${ready >= replicas ? "" : "bad"}>${ready} of ${replicas} ready</span>`;
}

/** @param {{all: any[]}} props */
function Containers({ all }) {
  return html`<h2>Containers</h2><ul class="list">${all.map(
    (entry) => html`
    <li key=${entry.name}><strong>${entry.name}</strong> <${State}>${stateOf(entry.state)}<//>
      <span class="soft">${entry.image}${entry.restartCount > 0 && `, ${entry.restartCount} restarts`}</span>
    </li>`,
  )}</ul>`;
}

/** A condition's name does not say which status is good. The server's diagnosis names bad ones. */
function Conditions({ all }) {
  return html`<h2>Conditions</h2><ul class="list">${all.map(
    (condition) => html`<li key=${condition.type}>
      <${State} tone="plain">${condition.type}: ${condition.status}<//>
      <span class="soft">${condition.message || condition.reason}</span></li>`,
  )}</ul>`;
}

/** @param {{name: string}} props */
function PodsOfNode({ name }) {
  const pods = useSource(table(PODS, "", "", `spec.nodeName=${name}`));
  // The columns arrive with the first pod, and a table chooses the hidden ones only once.
  return html`<h2>Pods</h2><${Waiting} source=${pods}>
    <${ObjectTable} key=${pods.columns.length} kind=${PODS} definitions=${pods.columns} rows=${pods.list}
      empty="No pod runs on this node." /><//>`;
}

/** @param {any} state */
function stateOf(state) {
  const [[name, facts] = ["unknown", {}]] = Object.entries(state ?? {});
  return /** @type {any} */ (facts).reason ?? name;
}
