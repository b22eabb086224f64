// Deletes an object, and its dependents in the background, like `kubectl delete`.
import { request } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { pathOfObject } from "../core/writes.js";
import { Confirm } from "../show/dialog.js";
import { BoundClaims } from "./claims.js";
import { Consequences } from "./consequences.js";
import { busy, Progress } from "./progress.js";

const PODS_TOO = "Its pods are deleted too.";
/** What else a deletion does, by group and resource. */
const EFFECTS = {
  "/namespaces": "Every object in it is deleted too.",
  "/nodes": "Its pods are deleted without regard to disruption budgets. Drain it first.",
  "/persistentvolumeclaims":
    "It stays until the pods that use it stop, and they cannot start again.",
  "/persistentvolumes": "It stays while a claim has it. With the policy Delete, its data goes too.",
  "/replicationcontrollers": PODS_TOO,
  "apiextensions.k8s.io/customresourcedefinitions": "Every object of its kind is deleted too.",
  "apps/daemonsets": PODS_TOO,
  "apps/deployments": PODS_TOO,
  "apps/replicasets": PODS_TOO,
  "apps/statefulsets": PODS_TOO,
  "batch/cronjobs": "Its Jobs and their pods are deleted too.",
  "batch/jobs": PODS_TOO,
};
/** These take so much with them that the user types the name. */
const NAME_REQUIRED = ["/namespaces", "/nodes", "apiextensions.k8s.io/customresourcedefinitions"];

/** @param {import("./progress.js").DialogProps} props */
export function DeleteDialog({ kind, object, onClose, onStart }) {
  const { name, namespace, uid, ownerReferences = [] } = object.metadata;
  const [typed, setTyped] = useState("");
  // A deletion has no undo, so the user first sees what it harms.
  const [isPlanned, setIsPlanned] = useState(false);
  const resource = `${kind.group}/${kind.resource}`;
  const needsName = NAME_REQUIRED.includes(resource);
  const owner = ownerReferences.find(({ controller }) => controller);
  const remove = async () => {
    const body = { propagationPolicy: "Background", preconditions: { uid } };
    await request(pathOfObject(kind, object), { method: "DELETE", body });
    onStart((live) => html`<${Progress} label="Deleting." status=${deletionStatus(live, uid)} />`);
  };
  return html`<${Confirm} title="Delete ${name}?" action="Delete" isDestructive
      isDisabled=${!isPlanned || (needsName && typed.trim() !== name)}
      onConfirm=${remove} onClose=${onClose}>
    <p>This deletes the ${kind.kind} <strong>${name}</strong>
      ${namespace && html` in the namespace <strong>${namespace}</strong>`}.
      ${" "}${EFFECTS[resource]}</p>
    ${owner && html`<p>The ${owner.kind} ${owner.name} controls it, and may replace it.</p>`}
    <${BoundClaims} target=${{ group: kind.group, resource: kind.resource, namespace, name }} />
    <${Consequences} onSettled=${() => setIsPlanned(true)}
      change=${{ type: "delete", group: kind.group, resource: kind.resource, namespace, name }} />
    ${
      needsName &&
      html`<label class="choice">Type its name to confirm
        <input autofocus autocapitalize="off" autocomplete="off" spellcheck=${false} value=${typed}
          onInput=${(event) => setTyped(event.target.value)} /></label>`
    }
  <//>`;
}

/** @returns {import("./progress.js").Status} */
function deletionStatus({ metadata }, uid) {
  if (metadata.uid !== uid) return { tone: "good", text: "it is gone, and a new one has its name" };
  const { finalizers = [] } = metadata;
  return busy(
    finalizers.length ? `waiting for the finalizers ${finalizers.join(", ")}` : "it is terminating",
  );
}
