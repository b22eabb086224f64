// The buttons that change an object. Each appears only if the user may do all that it needs.
import { DeleteDialog } from "../actions/delete.js";
import { DrainDialog } from "../actions/drain.js";
import { followRollout, Progress } from "../actions/progress.js";
import { RestartDialog, RollbackDialog } from "../actions/rollout.js";
import { ScaleDialog } from "../actions/scale.js";
import { JOBS, TriggerDialog } from "../actions/trigger.js";
import { html, useState } from "../core/html.js";
import { REVISION_KINDS } from "../core/kubernetes.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { patchObject } from "../core/writes.js";
import { Problem } from "../show/basics.js";
import { useTask } from "../show/dialog.js";

/** @typedef {import("../core/kubernetes.js").Kind & {subresources?: string[]}} Kind */

/**
 * An action has a dialog, or it is easy to undo and runs at once.
 * @typedef {object} Action
 * @property {string} id
 * @property {string} label
 * @property {import("../core/permissions.js").Access[]} needs
 * @property {any} [Dialog] takes `DialogProps`
 * @property {() => Promise<(object: any) => any>} [run] returns what renders its progress
 */

/** The actions that only some kinds have, by group and resource. */
const BY_RESOURCE = {
  "/nodes": [cordonAction, drainAction],
  "apps/daemonsets": [restartAction, rollbackAction],
  "apps/deployments": [restartAction, pauseAction, rollbackAction],
  "apps/statefulsets": [restartAction, rollbackAction],
  "batch/cronjobs": [triggerAction, suspendAction],
};

/** @param {{kind: Kind, object: any}} props */
export function Actions({ kind, object }) {
  const { uid } = object.metadata;
  const [opened, setOpened] = useState(/** @type {{id: string, uid: string} | null} */ (null));
  const [progress, setProgress] = useState(/** @type {{render: any} | null} */ (null));
  const task = useTask();
  /** @type {Action[]} */
  const actions = [
    ...(kind.subresources?.includes("scale") ? [scaleAction] : []),
    ...(BY_RESOURCE[`${kind.group}/${kind.resource}`] ?? []),
    ...(kind.verbs.includes("delete") ? [deleteAction] : []),
  ].map((describe) => describe(kind, object));
  const follow = (render) => setProgress({ render });
  /** @param {Action} action */
  const start = ({ id, label, run }) => {
    setProgress(null);
    if (!run) setOpened({ id, uid });
    // Without a request, this only clears the last error.
    void task.run(`${label} ${object.metadata.name}`, async () => run && follow(await run()));
  };
  // The page follows the name, which a new object can take while a dialog is open.
  const Dialog = actions.find(({ id }) => id === opened?.id && uid === opened.uid)?.Dialog;
  const close = () => setOpened(null);
  return html`<div class="actions">
    <div class="buttons" role="group" aria-label="Actions">${actions.map(
      (action) => html`<${ActionButton} key=${action.id} action=${action} onClick=${start} />`,
    )}</div>
    <p class="progress" role="status">${progress?.render(object)}</p>
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    ${Dialog && html`<${Dialog} kind=${kind} object=${object} onStart=${follow} onClose=${close} />`}
  </div>`;
}

/** @param {{action: Action, onClick: (action: Action) => void}} props */
function ActionButton({ action, onClick }) {
  if (!useAllowed(...action.needs)) return null;
  return html`<button class=${action.id === "delete" ? "danger" : ""}
    onClick=${() => onClick(action)}>${action.label}${action.Dialog && "…"}</button>`;
}

/** Return what renders the result of an action that is complete at once. */
function completed(label, text) {
  return () => html`<${Progress} label=${label} status=${{ tone: "good", text }} />`;
}

/** @returns {Action} */
function scaleAction(kind, object) {
  const needs = [accessTo("patch", kind, object, "scale")];
  return { id: "scale", label: "Scale", needs, Dialog: ScaleDialog };
}

/** @returns {Action} */
function restartAction(kind, object) {
  const needs = [accessTo("patch", kind, object)];
  return { id: "restart", label: "Restart", needs, Dialog: RestartDialog };
}

/** @returns {Action} */
function pauseAction(kind, object) {
  const { paused } = object.spec;
  const run = async () => {
    const written = await patchObject(kind, object, { spec: { paused: paused ? null : true } });
    return paused
      ? followRollout("Resumed.", written)
      : completed("Paused.", "changes of the pod template wait until you resume");
  };
  const needs = [accessTo("patch", kind, object)];
  return { id: "pause", label: paused ? "Resume" : "Pause", needs, run };
}

/** @returns {Action} */
function rollbackAction(kind, object) {
  const metadata = { namespace: object.metadata.namespace };
  const needs = [
    accessTo("patch", kind, object),
    accessTo("list", REVISION_KINDS[kind.kind], { metadata }),
  ];
  return { id: "rollback", label: "Roll back", needs, Dialog: RollbackDialog };
}

/** @returns {Action} */
function cordonAction(kind, node) {
  const isCordoned = Boolean(node.spec?.unschedulable);
  const run = async () => {
    await patchObject(kind, node, { spec: { unschedulable: !isCordoned || null } });
    return isCordoned
      ? completed("Uncordoned.", "the node accepts pods again")
      : completed("Cordoned.", "the node accepts no new pods");
  };
  const needs = [accessTo("patch", kind, node)];
  return { id: "cordon", label: isCordoned ? "Uncordon" : "Cordon", needs, run };
}

/** @returns {Action} */
function drainAction(kind, node) {
  const needs = [
    accessTo("patch", kind, node),
    { verb: "list", group: "", resource: "pods" },
    { verb: "create", group: "", resource: "pods", subresource: "eviction" },
  ];
  return { id: "drain", label: "Drain", needs, Dialog: DrainDialog };
}

/** @returns {Action} */
function triggerAction(_kind, { metadata: { namespace } }) {
  const needs = [accessTo("create", JOBS, { metadata: { namespace } })];
  return { id: "trigger", label: "Trigger", needs, Dialog: TriggerDialog };
}

/** @returns {Action} */
function suspendAction(kind, object) {
  const { suspend } = object.spec;
  const run = async () => {
    await patchObject(kind, object, { spec: { suspend: !suspend } });
    return suspend
      ? completed("Resumed.", "the schedule starts Jobs again")
      : completed("Suspended.", "the schedule starts no Jobs, and active ones continue");
  };
  const needs = [accessTo("patch", kind, object)];
  return { id: "suspend", label: suspend ? "Resume" : "Suspend", needs, run };
}

/** @returns {Action} */
function deleteAction(kind, object) {
  const needs = [accessTo("delete", kind, object)];
  return { id: "delete", label: "Delete", needs, Dialog: DeleteDialog };
}
