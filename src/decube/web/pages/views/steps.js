// The steps of a workflow's run: approvals, the graph, and the machines or items and the log of one step.
import { html } from "../core/html.js";
import { beside } from "../core/job_names.js";
import { runWithSteps } from "../core/lists.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Pairs, Problem, State } from "../show/basics.js";
import { useTask } from "../show/dialog.js";
import { visible } from "../show/text.js";
import { Duration } from "./duration.js";
import { useActions } from "./jobs/allowed.js";
import { Approval } from "./jobs/approval.js";
import { Retry } from "./jobs/retry.js";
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

/** @param {{run: any, steps: any[], query: URLSearchParams, actions: import("./jobs/allowed.js").Actions}} props */
export function Steps({ run, steps, query, actions }) {
  // It outlasts the approval, which disappears when another user decides first.
  const task = useTask();
  const step = steps.find(({ name }) => name === query.get("step")) ?? mostInteresting(steps);
  const approvals = steps.filter(({ approval }) => approval);
  const isUndecided = ({ state }) => ["WAITING", "AWAITING_APPROVAL"].includes(state);
  const linkOf = (name) => to(["runs", run.id], { step: name });
  return html`
    ${
      approvals.some(isUndecided) &&
      approvals.map(
        (asking) =>
          html`<${Approval} key=${asking.name} run=${run} step=${asking} task=${task} actions=${actions} />`,
      )
    }
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <h2>Steps</h2>
    <${StepGraph} steps=${steps} current=${step.name} linkOf=${linkOf} />
    <div class="step-heading"><h2>Step ${step.name}</h2>
      ${
        actions.allows("retry_from_step") &&
        html`<${Retry} key=${step.name} run=${run} label="Restart from this step"
        title="Restart from ${step.name}?" action="Restart" query=${{ from_step: step.name }} />`
      }</div>
    <${Step} key=${step.name} run=${run} step=${step} query=${query} />`;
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
    ${hasLog && html`<${StepOutput} key=${shown.id} run=${shown} name=${name} />`}`;
}

/** @param {{run: any, name: string}} props */
function StepOutput({ run, name }) {
  const actions = useActions("runs", run.id);
  if (!actions.isLoaded) return actions.failure && html`<${Problem} failure=${actions.failure} />`;
  const Output = actions.allows("read") ? OutputWithResults : LogOfStep;
  return html`<${Output} run=${run} name=${name} actions=${actions} />`;
}

/** Only the step's own run has its results and its earlier attempts. @param {{run: any, name: string, actions: any}} props */
function OutputWithResults({ run, name, actions }) {
  const [found] = useSource(runWithSteps(run.id)).items;
  return html`${found && html`<${Results} run=${found.run} actions=${actions} />`}
    <${LogOfStep} run=${{ ...run, attempts: found?.run.attempts }} name=${name} actions=${actions} />`;
}

/** @param {{run: any, name: string, actions: any}} props */
function LogOfStep({ run, name, actions }) {
  return html`<h2>Log of ${name}</h2><${RunLog} run=${run} name=${name} actions=${actions} />`;
}
