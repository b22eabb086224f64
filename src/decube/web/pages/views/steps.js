// The steps of a workflow's run: approvals, the graph, and the machines or items and the log of one step.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { beside } from "../core/job_names.js";
import { runWithSteps } from "../core/lists.js";
import { useAllowedForJob } from "../core/permissions.js";
import { to, useGo } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Pairs, Problem, State } from "../show/basics.js";
import { Confirm, useTask } from "../show/dialog.js";
import { visible } from "../show/text.js";
import { Duration } from "./duration.js";
import { Approval } from "./jobs/approval.js";
import { keyOf, linkToRun, StepRuns } from "./jobs/step_runs.js";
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

/** @param {{run: any, steps: any[], query: URLSearchParams, canRestart: boolean}} props */
export function Steps({ run, steps, query, canRestart }) {
  // It outlasts the approval, which disappears when another user decides first.
  const task = useTask();
  const step = steps.find(({ name }) => name === query.get("step")) ?? mostInteresting(steps);
  const linkOf = (name) => to(["runs", run.id], { step: name });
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
    <div class="step-heading"><h2>Step ${step.name}</h2>
      ${canRestart && html`<${Restart} run=${run} name=${step.name} />`}</div>
    <${Step} key=${step.name} run=${run} step=${step} query=${query} />`;
}

/** @param {{run: any, name: string}} props */
function Restart({ run, name }) {
  const [isAsking, setAsking] = useState(false);
  const go = useGo();
  const restart = async () => {
    const path = `api/v1/runs/${run.id}/retry?${new URLSearchParams({ from_step: name })}`;
    go(to(["runs", (await call(path, { method: "POST" })).run.id]));
  };
  return html`<button onClick=${() => setAsking(true)}>Restart from this step…</button>
    ${
      isAsking &&
      html`<${Confirm} title="Restart from ${name}?" action="Restart" onConfirm=${restart} onClose=${() => setAsking(false)}>
        <p>A new run executes ${name}, the steps after it, and those that have not succeeded. It reuses the
          ${" "}results of the others. An approval is requested again if its subject may change.</p><//>`
    }`;
}

/** @param {{run: any, step: any, query: URLSearchParams}} props */
function Step({ run, step, query }) {
  const hasSeveral = step.is_fan_out || step.is_loop;
  const parameter = step.is_loop ? "item" : "machine";
  const linkOf = (key) => to(["runs", run.id], { step: step.name, [parameter]: key });
  const chosen = step.runs.find((entry) => keyOf(step, entry) === query.get(parameter));
  const shown = chosen ?? mostInteresting(step.runs);
  const only = hasSeveral ? undefined : shown;
  const key = hasSeveral && shown ? visible(keyOf(step, shown)) : "";
  const name = key ? `${step.name} ${step.is_loop ? "for" : "on"} ${key}` : step.name;
  const job = step.job && beside(step.job, run.job);
  const values = step.approval?.values ?? {};
  const isWorkflow = step.kind === "workflow";
  const hasLog = shown?.id && shown.attempt > 0 && !isWorkflow;
  return html`${step.description && html`<p>${step.description}</p>`}
    <${DescriptionList} entries=${[
      ["State", html`<${State} tone=${toneOfStep(step.state)}>${step.state}<//>`],
      ["Exit code", only?.exit_code],
      ["Reason", only?.reason || step.reason],
      ["Needs", step.needs.join(", ")],
      ["Job", job && html`<a href=${to(["jobs", job])}>${job}</a>`],
      ["Executor", only?.executor],
      ["Duration", step.started_at && html`<${Duration} of=${step} />`],
      ["Attempts", only?.attempt > 1 ? only.attempt : ""],
      ["Decided by", step.approval?.decided_by],
      ["Comment", step.approval?.comment],
      ["Values", Object.keys(values).length ? html`<${Pairs} of=${values} />` : ""],
      ["Reused from", linkToRun(step.reused_from)],
      [isWorkflow ? "Run with its steps" : "Run", linkToRun(only?.id)],
    ]} />
    ${hasSeveral && shown && html`<${StepRuns} step=${step} shown=${shown} linkOf=${linkOf} />`}
    ${key && isWorkflow && shown.id && html`<p><a href=${to(["runs", shown.id])}>The steps of ${name}</a></p>`}
    ${key && !hasLog && !(isWorkflow && shown.id) && html`<p class="soft">There is no log of ${name}: it has not started.</p>`}
    ${hasLog && html`<${StepOutput} key=${shown.id} run=${{ ...shown, job: job || run.job }} name=${name} />`}`;
}

/** @param {{run: any, name: string}} props */
function StepOutput({ run, name }) {
  const mayRead = useAllowedForJob("get", "runs", run.job, run.id);
  return html`${mayRead && html`<${StepResults} id=${run.id} />`}
    <h2>Log of ${name}</h2><${RunLog} run=${run} name=${name} />`;
}

/** @param {{id: string}} props */
function StepResults({ id }) {
  const [found] = useSource(runWithSteps(id)).items;
  return found && html`<${Results} run=${found.run} />`;
}
