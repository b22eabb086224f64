// Starts a Job from a CronJob, like `kubectl create job --from=cronjob/NAME`.
import { call } from "../core/api.js";
import { html } from "../core/html.js";
import { commonKind, pathOf } from "../core/kubernetes.js";
import { toObject } from "../core/router.js";
import { withWriteOptions } from "../core/writes.js";
import { Confirm } from "../show/dialog.js";
import { counted, JobProgress } from "./progress.js";

export const JOBS = commonKind("jobs", "Job", "batch");

/** @param {import("./progress.js").DialogProps} props */
export function TriggerDialog({ object, onClose, onStart }) {
  const { name, namespace } = object.metadata;
  const active = object.status?.active?.length ?? 0;
  const trigger = async () => {
    const path = withWriteOptions(pathOf(JOBS, namespace));
    const job = await call(path, { method: "POST", body: jobOf(object) });
    const href = toObject(JOBS, job.metadata);
    const label = html`Created <a href=${href}>${job.metadata.name}</a>.`;
    onStart(() => html`<${JobProgress} kind=${JOBS} job=${job} label=${label} />`);
  };
  return html`<${Confirm} title="Trigger ${name}?" action="Create the Job" onConfirm=${trigger}
      onClose=${onClose}>
    <p>A Job starts now from its template. The schedule does not change.</p>
    ${
      active > 0 &&
      html`<p class="note warning">It has ${counted(active, "active Job")}. The concurrency policy
        ${" "}does not apply to a Job that you trigger.</p>`
    }
  <//>`;
}

function jobOf({ apiVersion, kind, metadata: { name, uid }, spec: { jobTemplate } }) {
  const { labels, annotations } = jobTemplate.metadata ?? {};
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: {
      generateName: `${name}-manual-`,
      labels,
      annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...annotations },
      ownerReferences: [{ apiVersion, kind, name, uid, controller: true }],
    },
    spec: jobTemplate.spec,
  };
}
