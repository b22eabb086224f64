// One run of a job: its state, its live log or its steps, and what can be done with it.
import { call } from "../core/api.js";
import { html } from "../core/html.js";
import { runWithSteps } from "../core/lists.js";
import { useAllowedForJob } from "../core/permissions.js";
import { to, useGo } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, Pairs, Problem, State, Waiting } from "../show/basics.js";
import { useTask } from "../show/dialog.js";
import { Age } from "../show/time.js";
import { Duration } from "./duration.js";
import { stateOf, TimeLimit } from "./jobs/facts.js";
import { linkToRun } from "./jobs/step_runs.js";
import { Results, RunLog } from "./results.js";
import { Steps } from "./steps.js";

/** @param {{path: string[], query: URLSearchParams}} props */
export function Run({ path: [id], query }) {
  const source = useSource(runWithSteps(id));
  const [found] = source.items;
  if (!found) return html`<${Heading} title="Run ${id}" /><${Waiting} source=${source} />`;
  return html`<${LoadedRun} ...${found} source=${source} query=${query} />`;
}

/** @param {{run: any, steps: any[], source: any, query: URLSearchParams}} props */
function LoadedRun({ run, steps, source, query }) {
  const { id } = run;
  const task = useTask();
  const go = useGo();
  const mayRun = useAllowedForJob("create", "runs", run.job);
  const mayCancel = useAllowedForJob("update", "runs", run.job, id);
  /** @param {string} action */
  const act = async (action) => {
    const response = await call(`api/v1/runs/${run.id}/${action}`, { method: "POST" });
    if (response.run.id !== run.id) go(to(["runs", response.run.id]));
    else source.refresh();
  };
  const button = (name, action, style = "") =>
    html` <button class=${style} aria-busy=${task.isRunning}
      onClick=${() => task.run(`Run ${id}`, () => act(action))}>${name}</button>`;
  const canRetry = mayRun && !run.parent;
  const canContinue = run.is_workflow && run.finished_at && run.state !== "SUCCEEDED";
  const cancelButton =
    run.is_workflow && run.cancelled_by
      ? button("Cancel the clean-up", "cancel?force=true", "danger")
      : button("Cancel", "cancel", "danger");
  const parent = run.parent && to(["runs", run.parent], { step: run.step });
  return html`
    <nav class="path"><a href=${to(["jobs", run.job])}>${run.job}</a>
      ${parent && html` · step ${run.step} of <a href=${parent}>run ${run.parent}</a>`}</nav>
    <${Heading} title="Run ${id}">
      ${canRetry && canContinue && button("Retry from the failed step", "retry?from_failed=true", "primary")}
      ${run.finished_at ? canRetry && button("Run again", "retry") : mayCancel && cancelButton}
    <//>
    <${Waiting} source=${source} />
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <${DescriptionList} entries=${[
      ["State", html`<${State}>${stateOf(run)}<//>`],
      ["Exit code", run.exit_code],
      ["Reason", run.reason],
      ["User", run.user],
      ["Executor", run.executor],
      ["Machines", run.machines?.names?.join(", ") ?? run.machines?.selector],
      ["Created", html`<${Age} of=${run.created_at} /> ago`],
      ["Duration", run.started_at && html`<${Duration} of=${run} />`],
      ["Time limit", run.deadline && html`<${TimeLimit} run=${run} />`],
      ["Retry of", linkToRun(run.retry_of)],
      ["Schedule", run.schedule],
      ["Trigger", run.trigger],
      ["Commit", run.commit && `${run.commit} of source ${run.source}`],
      ["Attempts", run.attempt > 1 && run.attempt],
      [
        "Arguments",
        Object.keys(run.arguments).length > 0 && html`<${Pairs} of=${run.arguments} />`,
      ],
      ["Labels", Object.keys(run.labels).length > 0 && html`<${Pairs} of=${run.labels} />`],
    ].filter(([, value]) => value !== false)} />
    <${Results} run=${run} />
    ${steps.length > 0 && html`<${Steps} run=${run} steps=${steps} query=${query} canRestart=${canRetry && run.finished_at} />`}
    ${!steps.length && run.attempt > 0 && html`<${RunLog} run=${run} name=${id} />`}`;
}
