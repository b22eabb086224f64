// The data of a ConfigMap, the volume of a claim, and a PersistentVolume.
import { html } from "../../core/html.js";
import { count, DescriptionList, size } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { LastBackups } from "../backups/last.js";
import { linkTo } from "./links.js";
import { PrinterColumns } from "./printer_columns.js";
import { Snapshots } from "./snapshots.js";

const VALUE_LENGTH_MAX = 10_000;
const LIMIT = "volumes.decube.io/enforced-limit";
const PROVISIONERS = [
  "volume.kubernetes.io/storage-provisioner",
  "pv.kubernetes.io/provisioned-by",
];

/** @param {{object: any}} props */
export function ConfigMap({ object: { data = {}, binaryData = {} } }) {
  const rows = [
    ...Object.entries(data).map(([key, text]) => ({ Key: key, Value: valueCell(text) })),
    ...Object.entries(binaryData).map(([key, encoded]) => ({
      Key: key,
      Value: html`<span class="soft">${size(atob(encoded).length)} of binary data</span>`,
    })),
  ];
  return html`<${SmallTable} title="Data" rows=${rows} empty="It has no data." />`;
}

/** @param {string} text */
function valueCell(text) {
  const left = text.length - VALUE_LENGTH_MAX;
  return html`<pre>${visible(text.slice(0, VALUE_LENGTH_MAX))}</pre>
    ${left > 0 && html`<span class="soft">The YAML has ${count(left)} more characters.</span>`}`;
}

/** @param {{object: any}} props */
export function Claim({ object: { metadata, spec, status = {} } }) {
  return html`<${DescriptionList} entries=${[
    ["Requested", spec.resources?.requests?.storage],
    ["Capacity", status.capacity?.storage],
    ...(spec.volumeName ? kindAndLimit(metadata) : []),
    ["Access modes", spec.accessModes?.join(", ")],
    ["Volume mode", spec.volumeMode],
    ["StorageClass", linkTo("storage.k8s.io/storageclasses", spec.storageClassName) || "none"],
    ["Volume", linkTo("core/persistentvolumes", spec.volumeName)],
  ]} />
    <${Snapshots} namespace=${metadata.namespace} claim=${metadata.name} />
    <${LastBackups} namespace=${metadata.namespace} claims=${[metadata.name]} />`;
}

/** @param {{kind: import("../../core/kubernetes.js").Kind, object: any}} props */
export function Volume({ kind, object }) {
  const entries = kindAndLimit(object.metadata);
  return html`<${PrinterColumns} kind=${kind} object=${object} />
    ${entries.length > 0 && html`<${DescriptionList} entries=${entries} />`}`;
}

/** Return what the node of a local volume has reported. @param {any} metadata */
function kindAndLimit({ annotations = {} }) {
  const limit = annotations[LIMIT];
  if (!limit && !PROVISIONERS.some((key) => annotations[key] === "decube.io/local")) return [];
  const ofImage = limit === "none" ? "growing" : "sized";
  return [
    ["Kind", limit ? ofImage : "directory"],
    ["Limit", limit ?? "none"],
  ];
}
