// The steps of a workflow's run: approvals, the graph, and the machines and log of one step.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { runWithSteps } from "../core/lists.js";
import { useAllowedOwn } from "../core/permissions.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Problem, State } from "../show/basics.js";
import { useTask } from "../show/dialog.js";
import { Age } from "../show/time.js";
import { Duration } from "./duration.js";
import { Results, RunLog } from "./results.js";
import { StepGraph, toneOfStep } from "./step_graph.js";

/** Until the user selects a step or machine, the first one with the first of these states is shown. */
const BY_INTEREST = ["FAILED", "TIMED_OUT", "LOST", "RUNNING", "CANCELLED"];

/** @param {any[]} items steps, or the runs of a step */
function mostInteresting(items) {
  const found = BY_INTEREST.map((state) => items.find((item) => item.state === state));
  // An approver wants to see what the step before the approval did.
  const done = items.findLast((item) => item.state === "SUCCEEDED" && !item.approval);
  return found.find(Boolean) ?? done ?? items[0];
}

/** @param {{run: any, steps: any[], query: URLSearchParams}} props */
export function Steps({ run, steps, query }) {
  // It outlasts the approval, which disappears when another user decides first.
  const task = useTask();
  const step = steps.find(({ name }) => name === query.get("step")) ?? mostInteresting(steps);
  const linkOf = (name, machine = "") => to(["runs", run.id], { step: name, machine });
  return html`
    ${steps
      .filter(({ state }) => state === "AWAITING_APPROVAL")
      .map(
        (waiting) =>
          html`<${Approval} key=${waiting.name} run=${run} step=${waiting} task=${task} />`,
      )}
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <h2>Steps</h2>
    <${StepGraph} steps=${steps} current=${step.name} linkOf=${linkOf} />
    <${Step} step=${step} machine=${query.get("machine")} linkOf=${linkOf} />`;
}

/** @param {{run: any, step: any, task: ReturnType<typeof useTask>}} props */
function Approval({ run, step, task }) {
  const [comment, setComment] = useState("");
  const mayApprove = useAllowedOwn("create", "runs/approve", run.id);
  const mayReject = useAllowedOwn("create", "runs/reject", run.id);
  const { groups, message, expires_at: expiry, allow_requester: isForRequester } = step.approval;
  /** @param {"approve" | "reject"} decision */
  const decide = (decision) =>
    task.run(`Step ${step.name} of run ${run.id}`, async () => {
      const path = `api/v1/runs/${run.id}/steps/${encodeURIComponent(step.name)}/${decision}`;
      await call(path, { method: "POST", body: { comment } });
      runWithSteps(run.id).refresh();
    });
  // This is no form, in which Enter would approve.
  return html`<section class="note approval" aria-label="Approval of ${step.name}">
    <h2>Step ${step.name} awaits approval</h2>
    ${message && html`<p>${message}</p>`}
    <p class="soft">A member of ${groups.join(" or ")} decides${!isForRequester && `, but not ${run.user}`}.
      ${expiry && html` The request expires <${Age} of=${expiry} />.`}</p>
    <div class="line">
      ${(mayApprove || mayReject) && html`<label>Comment<input value=${comment} onInput=${(event) => setComment(event.target.value)} /></label>`}
      ${mayApprove && html`<button class="primary" aria-busy=${task.isRunning} onClick=${() => void decide("approve")}>Approve</button>`}
      ${mayReject && html`<button class="danger" aria-busy=${task.isRunning} onClick=${() => void decide("reject")}>Reject</button>`}
    </div>
  </section>`;
}

/** @param {string} id */
function linkToRun(id) {
  return id && html`<a href=${to(["runs", id])}>${id}</a>`;
}

/** @param {{step: any, machine: string | null, linkOf: (step: string, machine: string) => string}} props */
function Step({ step, machine, linkOf }) {
  const shown = step.runs.find((run) => run.executor === machine) ?? mostInteresting(step.runs);
  const only = step.is_fan_out ? undefined : shown;
  const name = step.is_fan_out ? `${step.name} on ${shown?.executor}` : step.name;
  const hasLog = shown?.id && shown.attempt > 0 && step.kind !== "workflow";
  return html`<h2>Step ${step.name}</h2>
    ${step.description && html`<p>${step.description}</p>`}
    <${DescriptionList} entries=${[
      ["State", html`<${State} tone=${toneOfStep(step.state)}>${step.state}<//>`],
      ["Exit code", only?.exit_code],
      ["Reason", only?.reason || step.reason],
      ["Needs", step.needs.join(", ")],
      ["Job", step.job && html`<a href=${to(["jobs", step.job])}>${step.job}</a>`],
      ["Executor", only?.executor],
      ["Duration", step.started_at && html`<${Duration} of=${step} />`],
      ["Attempts", only?.attempt > 1 ? only.attempt : ""],
      ["Decided by", step.approval?.decided_by],
      ["Comment", step.approval?.comment],
      ["Reused from", linkToRun(step.reused_from)],
      [step.kind === "workflow" ? "Run with its steps" : "Run", linkToRun(only?.id)],
    ]} />
    ${step.is_fan_out && shown && html`<${Machines} step=${step} shown=${shown} linkOf=${linkOf} />`}
    ${hasLog && html`<${StepOutput} key=${shown.id} run=${shown} name=${name} />`}`;
}

/** @param {{step: any, shown: any, linkOf: (step: string, machine: string) => string}} props */
function Machines({ step, shown, linkOf }) {
  const names = ["Machine", "State", "Exit code", "Attempts", "Duration", "Reason", "Run"];
  return html`<div class="plain machines"><table>
    <thead><tr>${names.map((name) => html`<th key=${name} scope="col">${name}</th>`)}</tr></thead>
    <tbody>${step.runs.map(
      (run) => html`<tr key=${run.executor} aria-current=${run === shown ? "true" : undefined}>
        <td><a href=${linkOf(step.name, run.executor)}>${run.executor}</a></td>
        <td><${State} tone=${toneOfStep(run.state)}>${run.state}<//></td>
        <td>${run.exit_code}</td><td>${run.attempt || ""}</td>
        <td><${Duration} of=${run} /></td><td>${run.reason}</td><td>${linkToRun(run.id)}</td></tr>`,
    )}</tbody></table></div>`;
}

/** @param {{run: any, name: string}} props */
function StepOutput({ run, name }) {
  const [found] = useSource(runWithSteps(run.id)).items;
  return html`${found && html`<${Results} run=${found.run} />`}
    <h2>Log of ${name}</h2><${RunLog} run=${run} name=${name} />`;
}
