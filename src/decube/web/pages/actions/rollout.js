// Restarts and rolls back Deployments, StatefulSets and DaemonSets, like `kubectl rollout`.
import { callExactly } from "../core/api.js";
import { html, useMemo, useState } from "../core/html.js";
import { pathOf, REVISION_KINDS } from "../core/kubernetes.js";
import { selectorText } from "../core/object_list.js";
import { JSON_PATCH, patchObject, STRATEGIC_MERGE_PATCH } from "../core/writes.js";
import { parseExactJson, toYaml } from "../core/yaml.js";
import { Problem } from "../show/basics.js";
import { Confirm, useLoaded } from "../show/dialog.js";
import { Diff } from "../show/diff.js";
import { Age } from "../show/time.js";
import { followRollout } from "./progress.js";

const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
const CHANGE_CAUSE = "kubernetes.io/change-cause";
const REVISION = "deployment.kubernetes.io/revision";
/** A Deployment keeps these in a rollback, and takes the others from the ReplicaSet. */
const KEPT_ANNOTATIONS = [
  "kubectl.kubernetes.io/last-applied-configuration",
  REVISION,
  "deployment.kubernetes.io/revision-history",
  "deployment.kubernetes.io/desired-replicas",
  "deployment.kubernetes.io/max-replicas",
  "deprecated.deployment.rollback.to",
];

/** @typedef {import("./progress.js").DialogProps} DialogProps */
/** @typedef {{number: number, template: any, source: any}} Revision `source` stores it */

function PausedNote() {
  return html`<p class="note warning">The rollout is paused. Resume it first.</p>`;
}

/** @param {DialogProps} props */
export function RestartDialog({ kind, object, onClose, onStart }) {
  const { paused, strategy, updateStrategy } = object.spec;
  const restart = async () => {
    const annotations = { [RESTARTED_AT]: new Date().toISOString() };
    const patch = { spec: { template: { metadata: { annotations } } } };
    onStart(followRollout("Restarted.", await patchObject(kind, object, patch)));
  };
  const effects = {
    RollingUpdate: "A rolling update replaces its pods.",
    Recreate: "All its pods stop before new ones start, because its strategy is Recreate.",
    OnDelete: "Its pods are replaced only when you delete them, because its strategy is OnDelete.",
  };
  return html`<${Confirm} title="Restart ${object.metadata.name}?" action="Restart" isDestructive
      isDisabled=${paused} onConfirm=${restart} onClose=${onClose}>
    ${paused ? html`<${PausedNote} />` : html`<p>${effects[(strategy ?? updateStrategy).type]}</p>`}
  <//>`;
}

/** @param {DialogProps} props */
export function RollbackDialog({ kind, object, onClose, onStart }) {
  const { template, paused } = object.spec;
  const { value, failure } = useLoaded(() => readRevisions(object));
  const current = useMemo(() => templateText(template), [template]);
  const earlier = useMemo(
    () => value?.filter((revision) => templateText(revision.template) !== current) ?? [],
    [value, current],
  );
  const [number, setNumber] = useState(0);
  const chosen = earlier.find((revision) => revision.number === number) ?? earlier[0];
  const rollBack = async () => {
    const written = await patchTo(kind, object, chosen);
    onStart(followRollout(`Rolled back to revision ${chosen.number}.`, written));
  };
  return html`<${Confirm} title="Roll back ${object.metadata.name}?" isWide isDestructive
      action=${chosen ? `Roll back to revision ${chosen.number}` : "Roll back"}
      isDisabled=${!chosen || paused} onConfirm=${rollBack} onClose=${onClose}>
    ${paused && html`<${PausedNote} />`}
    ${failure && html`<${Problem} failure=${failure} />`}
    ${!chosen && !failure && html`<p>${value ? "There is no earlier revision." : "Loading…"}</p>`}
    ${
      chosen &&
      html`<label class="choice">Revision
        <select value=${chosen.number} onChange=${(event) => setNumber(Number(event.target.value))}>
          ${earlier.map(
            (revision) => html`<option key=${revision.number} value=${revision.number}>
              ${revision.number}: ${imagesOf(revision)}</option>`,
          )}</select></label>
      <${Origin} metadata=${chosen.source.metadata} />
      <h3>Changes to the pod template</h3>
      <${Diff} before=${current} after=${templateText(chosen.template)} />`
    }
  <//>`;
}

/** @param {{metadata: any}} props */
function Origin({ metadata: { creationTimestamp, annotations } }) {
  const cause = annotations?.[CHANGE_CAUSE];
  return html`<p class="soft">Age: <${Age} of=${creationTimestamp} />
    ${cause && `. Change cause: ${cause}`}</p>`;
}

/** @param {Revision} revision */
function imagesOf({ template }) {
  return template.spec.containers.map(({ image }) => image).join(", ");
}

/** Return a template as YAML with sorted keys: a ControllerRevision has its own order. */
function templateText(template) {
  const sorted = (_key, value) =>
    value?.constructor === Object
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : (value ?? undefined);
  return toYaml(parseExactJson(JSON.stringify(template, sorted))).trimStart();
}

/** Return the revisions of a workload, the newest first. @returns {Promise<Revision[]>} */
async function readRevisions(workload) {
  const { metadata, spec } = workload;
  const query = new URLSearchParams({ labelSelector: selectorText(spec.selector) });
  const path = pathOf(REVISION_KINDS[workload.kind], metadata.namespace);
  const { items } = await callExactly(`${path}?${query}`);
  return items
    .filter((item) => item.metadata.ownerReferences?.some(({ uid }) => uid === metadata.uid))
    .map(workload.kind === "Deployment" ? fromReplicaSet : fromControllerRevision)
    .sort((a, b) => b.number - a.number);
}

/** @returns {Revision} */
function fromReplicaSet(source) {
  const { template } = source.spec;
  delete template.metadata.labels["pod-template-hash"];
  return { number: Number(source.metadata.annotations?.[REVISION] ?? 0), template, source };
}

/** @returns {Revision} */
function fromControllerRevision(source) {
  const { $patch, ...template } = source.data.spec.template;
  return { number: source.revision, template, source };
}

/** @param {DialogProps["kind"]} kind @param {any} object @param {Revision} revision */
function patchTo(kind, object, { template, source }) {
  if (object.kind !== "Deployment") {
    return patchObject(kind, object, source.data, { type: STRATEGIC_MERGE_PATCH });
  }
  const annotations = ({ metadata }, isKept) =>
    Object.entries(metadata.annotations ?? {}).filter(
      ([name]) => KEPT_ANNOTATIONS.includes(name) === isKept,
    );
  const value = Object.fromEntries([...annotations(object, true), ...annotations(source, false)]);
  const patch = [
    { op: "replace", path: "/spec/template", value: template },
    { op: "add", path: "/metadata/annotations", value },
  ];
  return patchObject(kind, object, patch, { type: JSON_PATCH });
}
