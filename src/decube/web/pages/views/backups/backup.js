// One backup, restore, verification or move: its progress, its volumes, and what can be done with it.
import { call } from "../../core/api.js";
import { html, useState } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { useOperation } from "../../core/operations.js";
import { IfAllowed } from "../../core/permissions.js";
import { to, useGo } from "../../core/router.js";
import { count, DescriptionList, Heading, State, size, Waiting } from "../../show/basics.js";
import { Confirm } from "../../show/dialog.js";
import { prose } from "../../show/prose.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";
import { CancelButton, Details } from "../operations/operation.js";
import { pathOf, start, toBackup } from "./api.js";
import { RestoreDialog } from "./restore.js";

const POLL_MS = 2_000;
const RESTORABLE = ["Succeeded", "Partial"];

/** @param {{path: string[]}} props */
export function Backup({ path: [namespace = "", id = ""] }) {
  const source = usePolled(pathOf(namespace, id), POLL_MS);
  return html`
    <nav class="path"><a href=${to(["backups"], { namespace })}>Backups</a> of ${namespace}</nav>
    <${Waiting} source=${source}>${source.value && html`<${Loaded} record=${source.value} />`}<//>`;
}

/** @param {{record: any}} props */
function Loaded({ record }) {
  const { kind, id, namespace } = record;
  const status = useOperation({ kind: kind.toLowerCase(), id, namespace });
  const operation = status.value;
  const volumes = kind === "Move" ? [] : (record.volumes ?? []);
  return html`<${Heading} title=${`${kind} ${id}`}><div class="buttons">
      ${operation && html`<${CancelButton} operation=${operation} onCancelled=${status.restart} />`}
      ${kind === "Backup" && html`<${Actions} backup=${record} />`}</div><//>
    ${record.damage && html`<p class="note danger">It is damaged: ${visible(record.damage)}.</p>`}
    <${Waiting} source=${status}>${operation && html`<${Details} operation=${operation} />`}<//>
    <${DescriptionList} entries=${kind === "Backup" ? factsOfBackup(record) : factsOfUse(record)} />
    <${SmallTable} title="Volumes" rows=${volumes.map(rowOf)} />`;
}

/** @param {any} backup */
function factsOfBackup({ location, server, copies, objects, images, verified_at: verified }) {
  return [
    ["Location", visible(server ? `${location} on ${server}` : location)],
    ["Copies", copies.join(", ")],
    ["Objects", objects || ""],
    ["Images", images || ""],
    ["Verified", verified && html`<${Age} of=${verified} /> ago`],
  ];
}

/** Of a restore, a verification or a move. @param {any} record */
function factsOfUse({ kind, namespace, request, backup, created, replaced, kept }) {
  const id = backup || request.backup;
  const hasObjects = kind === "Restore" && !request.volume;
  return [
    ["Backup", id && html`<a href=${toBackup({ namespace, id })}>${id}</a>`],
    ["Objects", hasObjects ? `${created} created, ${replaced} replaced, ${kept} kept` : ""],
  ];
}

/** @param {any} volume */
function rowOf({ name, state, node, files, size_bytes: bytes, snapshot, message }) {
  return {
    Claim: name,
    Status: html`<${State}>${state}<//>`,
    Node: node,
    Files: snapshot && count(files),
    Size: snapshot && size(bytes),
    Note: prose(message),
  };
}

/** @param {{backup: any}} props */
function Actions({ backup }) {
  const { namespace, id, phase } = backup;
  const [Shown, show] = useState(/** @type {any} */ (null));
  const button = (label, Dialog) =>
    html`<button onClick=${() => show(() => Dialog)}>${label}…</button>`;
  return html`${
    RESTORABLE.includes(phase) &&
    html`<${IfAllowed} verb="create" resource="backups/restore" namespace=${namespace}>
        ${button("Restore", RestoreDialog)}<//>
      <${IfAllowed} verb="create" resource="backups/verify" namespace=${namespace}>
        ${button("Verify", VerifyDialog)}<//>`
  }${
    backup.finished_at &&
    html`<${IfAllowed} verb="delete" resource="backups" namespace=${namespace} name=${id}>
        ${button("Delete", DeleteDialog)}<//>`
  }${Shown && html`<${Shown} backup=${backup} onClose=${() => show(null)} />`}`;
}

/** @param {{backup: any, onClose: () => void}} props */
function VerifyDialog({ backup: { namespace, id }, onClose }) {
  const go = useGo();
  const verify = async () => go(await start(pathOf(namespace, "verify"), { backup: id }));
  return html`<${Confirm} title="Verify ${id}?" action="Verify" onConfirm=${verify} onClose=${onClose}>
    <p>This checks that the backup is complete, and reads all saved data of
      ${" "}<strong>${namespace}</strong> from the location. Nothing is changed.</p><//>`;
}

/** @param {{backup: any, onClose: () => void}} props */
function DeleteDialog({ backup: { namespace, id, created_at: time }, onClose }) {
  const go = useGo();
  const remove = async () => {
    await call(pathOf(namespace, id), { method: "DELETE" });
    go(to(["backups"], { namespace }));
  };
  return html`<${Confirm} title="Delete ${id}?" action="Delete" isDestructive
      onConfirm=${remove} onClose=${onClose}>
    <p>This deletes the backup of <strong>${namespace}</strong> that was taken
      ${" "}<${Age} of=${time} /> ago, for good.</p><//>`;
}
