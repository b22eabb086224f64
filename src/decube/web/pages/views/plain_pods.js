// Pods of a server without the Kubernetes API: records that clients created over REST and gRPC.
import { html } from "../core/html.js";
import { plainPods } from "../core/plain_pods.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, Pairs, State, Waiting } from "../show/basics.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";
import { Age } from "../show/time.js";

/** @typedef {import("../core/plain_pods.js").PlainPod} PlainPod */

/** @param {PlainPod} pod */
export function placeOf({ namespace, name }) {
  return to(["pods", namespace, name]);
}

const COLUMNS = [
  { name: "Name", value: (pod) => pod.name },
  { name: "Namespace", value: (pod) => pod.namespace },
  stateColumn("Status", (pod) => pod.status),
  { name: "Node", value: (pod) => pod.node_name },
  ageColumn("Age", (pod) => pod.created_at),
  ageColumn("Changed", (pod) => pod.updated_at),
  {
    name: "Labels",
    value: ({ labels }) =>
      Object.entries(labels)
        .map((pair) => pair.join("="))
        .join(" "),
  },
];

export function PlainPods() {
  const source = useSource(plainPods());
  return html`<${Heading} title="Pods" />
    <${Waiting} source=${source}>
      <${DataTable} name="plain-pods" columns=${COLUMNS} rows=${source.list}
        keyOf=${(pod) => pod.uid} linkOf=${placeOf}
        empty=${html`There are no pods. <code>decube pods create web</code> creates one.`} />
    <//>`;
}

/** @param {{path: string[]}} props */
export function PlainPod({ path: [namespace, name] }) {
  const source = useSource(plainPods());
  const pod = source.list.find(
    (candidate) => candidate.namespace === namespace && candidate.name === name,
  );
  return html`<nav class="path"><a href=${to(["pods"])}>Pods</a> in ${namespace}</nav>
    <${Heading} title=${name} />
    <${Waiting} source=${source}>
      ${
        pod
          ? html`<${DescriptionList} entries=${[
              ["Status", html`<${State}>${pod.status}<//>`],
              ["Node", pod.node_name],
              ["Created", html`<${Age} of=${pod.created_at} /> ago`],
              ["Changed", html`<${Age} of=${pod.updated_at} /> ago`],
            ]} />
            <h2>Labels</h2><${Pairs} of=${pod.labels} />
            <h2>Annotations</h2><${Pairs} of=${pod.annotations} />
            <p class="soft">This server keeps pods for programs, and runs none.
              ${" "}<code>decube up --agent</code> also runs them as containers.</p>`
          : html`<div class="note">There is no pod with this name.</div>`
      }<//>`;
}
