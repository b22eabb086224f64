// Retries of a run. Each first shows what the server would run again.
import { call } from "../../core/api.js";
import { html, useState } from "../../core/html.js";
import { to, useGo } from "../../core/router.js";
import { count, Problem } from "../../show/basics.js";
import { Confirm, useLoaded } from "../../show/dialog.js";
import { visible } from "../../show/text.js";
import { useStartOnce } from "./starting.js";
import { linkToRun } from "./step_runs.js";

/**
 * A button that opens the dialog of a retry.
 * @param {{run: any, label: string, title: string, action: string, query?: object, isPrimary?: boolean}} props
 */
export function Retry({ label, isPrimary, ...retry }) {
  const [isAsking, setAsking] = useState(false);
  return html` <button class=${isPrimary ? "primary" : ""} onClick=${() => setAsking(true)}>${label}…</button>
    ${isAsking && html`<${RetryDialog} ...${retry} onClose=${() => setAsking(false)} />`}`;
}

/** @param {{run: any, title: string, action: string, query?: object, onClose: () => void}} props */
function RetryDialog({ run, title, action, query = {}, onClose }) {
  const go = useGo();
  const startOnce = useStartOnce();
  const pathOf = (route, more = {}) =>
    `api/v1/runs/${run.id}/${route}?${new URLSearchParams({ ...query, ...more })}`;
  const { value: plan, failure } = useLoaded(() => call(pathOf("retry-plan")));
  const retry = async () => {
    const send = (key) => call(pathOf("retry", { idempotency_key: key }), { method: "POST" });
    go(to(["runs", (await startOnce(query, send)).run.id]));
  };
  return html`<${Confirm} title=${title} action=${action} isDisabled=${!plan} onConfirm=${retry} onClose=${onClose}>
    <p>A new run of ${run.job} gets the parameters of this one, and the job's current definition.</p>
    ${run.retried_as && html`<p class="note warning">This run was already retried, as run ${linkToRun(run.retried_as)}.</p>`}
    ${failure && html`<${Problem} failure=${failure} />`}
    ${plan?.steps.length > 0 && html`<${PlannedSteps} steps=${plan.steps} />`}<//>`;
}

/** @param {{steps: any[]}} props */
function PlannedSteps({ steps }) {
  return html`<div class="plain subject" tabindex="0" role="region" aria-label="Steps of the new run"><table>
    <thead><tr><th scope="col">Step</th><th scope="col">In the new run</th></tr></thead>
    <tbody>${steps.map(
      (step) => html`<tr key=${step.name}><td>${step.name}</td>
        <td class=${repeatsWork(step) ? "bad" : ""}>${outlookOf(step)}</td></tr>`,
    )}</tbody></table></div>
    <p class="soft">A step runs only if its needs and conditions allow it. A kept approval is requested
      ${" "}again if it has expired, or if another retry has used it.</p>`;
}

/** @param {any} step */
function repeatsWork(step) {
  return !step.is_reused && !step.is_approval && (step.has_succeeded || step.repeated.length > 0);
}

/** @param {any} step */
function outlookOf(step) {
  const { repeated, kept } = step;
  if (step.is_reused) return "keeps its result";
  if (step.is_approval) return "asks for approval";
  const runs = step.is_workflow ? "runs all its steps" : "runs";
  if (repeated.length) {
    return `${runs} again, also for ${count(repeated.length)} that succeeded: ${visible(repeated.join(", "))}`;
  }
  if (kept.length) return `${runs}, except for ${count(kept.length)} that succeeded`;
  return step.has_succeeded ? `${runs} again, although it succeeded` : runs;
}
