// The data of a ConfigMap, and the volume of a claim.
import { html } from "../../core/html.js";
import { count, DescriptionList, size } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { LastBackups } from "../backups/last.js";
import { linkTo } from "./links.js";

const VALUE_LENGTH_MAX = 10_000;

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
    ["Access modes", spec.accessModes?.join(", ")],
    ["Volume mode", spec.volumeMode],
    ["StorageClass", linkTo("storage.k8s.io/storageclasses", spec.storageClassName) || "none"],
    ["Volume", linkTo("core/persistentvolumes", spec.volumeName)],
  ]} />
    <${LastBackups} namespace=${metadata.namespace} claims=${[metadata.name]} />`;
}
