// One long operation: its progress, and its cancellation.
import { call } from "../../core/api.js";
import { html, useState } from "../../core/html.js";
import { pathOf, useOperation } from "../../core/operations.js";
import { DescriptionList, Heading, State, sentence, size, Waiting } from "../../show/basics.js";
import { Confirm } from "../../show/dialog.js";
import { prose } from "../../show/prose.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";

const UNFINISHED = ["Pending", "Running", "Stopped"];

/** @param {any} operation */
export function phaseOf({ phase, stall }) {
  return stall ? `${phase}, stalled` : phase;
}

/** @param {any} operation */
export function progressOf({ done, total, unit }) {
  if (!total) return "";
  return unit === "bytes" ? `${size(done)} of ${size(total)}` : `${done} of ${total} ${unit}`;
}

/** @param {{operation: any}} props */
export function Progress({ operation }) {
  const { phase, done, total } = operation;
  const hasBar = total > 0 && UNFINISHED.includes(phase);
  return html`${hasBar && html`<progress max=${total} value=${done} aria-label="Progress" /> `}${progressOf(operation)}`;
}

/** @param {{path: string[], query: URLSearchParams}} props */
export function Operation({ path: [kind = "", id = ""], query }) {
  const source = useOperation({ kind, id, namespace: query.get("namespace") ?? "" });
  const operation = source.value;
  return html`<${Heading} title=${sentence(visible(`${kind} ${id}`))}>
      ${operation && html`<${CancelButton} operation=${operation} onCancelled=${source.restart} />`}<//>
    <${Waiting} source=${source}>${operation && html`<${Details} operation=${operation} />`}<//>`;
}

/** The server says whether this user can cancel it. @param {{operation: any, onCancelled: () => void}} props */
export function CancelButton({ operation, onCancelled }) {
  const [isAsking, setIsAsking] = useState(false);
  return html`${!operation.cancel_obstacle && html`<button onClick=${() => setIsAsking(true)}>Cancel operation…</button>`}
    ${
      isAsking &&
      html`<${CancelDialog} operation=${operation} onCancelled=${onCancelled}
        onClose=${() => setIsAsking(false)} />`
    }`;
}

/** @param {{operation: any, onCancelled: () => void, onClose: () => void}} props */
export function CancelDialog({ operation, onCancelled, onClose }) {
  const { kind, id, subject } = operation;
  const cancel = async () => {
    await call(pathOf(operation, "/cancel"), { method: "POST" });
    onCancelled();
  };
  const effect =
    kind === "deployment" ? "It is rolled back." : "What it has already changed stays so.";
  return html`<${Confirm} title=${`Cancel the ${kind}?`} action="Stop it" isDestructive
      onConfirm=${cancel} onClose=${onClose}>
    <p>This stops the ${kind} <strong>${id}</strong>${subject && ` (${visible(subject)})`}. ${effect}</p><//>`;
}

/** @param {{operation: any}} props */
export function Details({ operation }) {
  const { total, attempts, command, cancel_obstacle: obstacle } = operation;
  const isUnfinished = UNFINISHED.includes(operation.phase);
  const age = (time) => time && html`<${Age} of=${time} />`;
  const list = (lines) =>
    lines.length ? html`<ul>${lines.map((line) => html`<li>${prose(line)}</li>`)}</ul>` : "";
  /** @type {[string, any][]} */
  const entries = [
    ["Phase", html`<${State}>${phaseOf(operation)}<//>`],
    ["Namespace", operation.namespace],
    ["Subject", visible(operation.subject)],
    ["User", visible(operation.user)],
    ["Step", prose(operation.step)],
    ["Progress", total ? html`<${Progress} operation=${operation} />` : ""],
    ["Stalled", prose(operation.stall)],
    ["Attempts", attempts > 1 ? attempts : ""],
    ["Started", age(operation.created_at)],
    ["Finished", age(operation.finished_at)],
    ["Errors", list(operation.errors)],
    ["Notes", list(operation.notes)],
    ["Cannot be cancelled", isUnfinished ? prose(obstacle) : ""],
    ["On failover", isUnfinished ? prose(operation.on_failover) : ""],
    ["Details", command && html`<code>${visible(command)}</code>`],
  ];
  return html`<${DescriptionList} entries=${entries} />`;
}
