// The images and the revisions of a workload.
import { html } from "../../core/html.js";
import { REVISION_KINDS } from "../../core/kubernetes.js";
import { selectorText, useObjects } from "../../core/object_list.js";
import { Pairs, Waiting } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { Age } from "../../show/time.js";
import { ownersOf } from "../related.js";
import { linkTo } from "./links.js";
import { PrinterColumns } from "./printer_columns.js";

/** @param {{kind: any, object: any}} props */
export function Workload({ kind, object }) {
  const { template } = object.spec.jobTemplate?.spec ?? object.spec;
  const rows = containersOf(template).map(({ name, image, resources = {} }) => ({
    Name: name,
    Image: html`<span class="image">${image}</span>`,
    Requests: resources.requests && html`<${Pairs} of=${resources.requests} />`,
    Limits: resources.limits && html`<${Pairs} of=${resources.limits} />`,
  }));
  // The summary has the replicas. Other workloads have their counts or their schedule in these columns.
  const hasReplicas = "replicas" in object.spec;
  return html`${!hasReplicas && html`<${PrinterColumns} kind=${kind} object=${object} />`}
    <${SmallTable} title="Containers" rows=${rows} />
    ${object.kind in REVISION_KINDS && html`<${Revisions} object=${object} />`}`;
}

/** @param {{object: any}} props */
function Revisions({ object: { kind, metadata, spec } }) {
  const { resource } = REVISION_KINDS[kind];
  const labelSelector = selectorText(spec.selector);
  const source = useObjects(REVISION_KINDS[kind], metadata.namespace, { labelSelector });
  const rows = source.items
    .filter((item) => ownersOf(item).includes(metadata.uid))
    .map(({ metadata: { name, annotations = {}, creationTimestamp }, ...item }) => ({
      Revision: item.revision ?? Number(annotations["deployment.kubernetes.io/revision"] ?? 0),
      Images: containersOf((item.data ?? item).spec?.template).map(
        ({ name, image }) => html`<div key=${name} class="image">${image}</div>`,
      ),
      Ready: item.spec && `${item.status?.readyReplicas ?? 0}/${item.spec.replicas}`,
      Age: html`<${Age} of=${creationTimestamp} />`,
      Name: linkTo(`apps/${resource}`, name, metadata.namespace),
      Cause: annotations["kubernetes.io/change-cause"],
    }))
    .sort((a, b) => b.Revision - a.Revision);
  return html`<${Waiting} source=${source}><${SmallTable} title="Revisions" rows=${rows} /><//>`;
}

/** @param {any} template of pods @returns {any[]} */
function containersOf(template) {
  return [...(template?.spec?.initContainers ?? []), ...(template?.spec?.containers ?? [])];
}
