// One run of a job: its state, its live log or its steps, and what can be done with it.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { runWithSteps } from "../core/lists.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, Pairs, Problem, State, Waiting } from "../show/basics.js";
import { Confirm, useTask } from "../show/dialog.js";
import { Age } from "../show/time.js";
import { Duration } from "./duration.js";
import { useActions } from "./jobs/allowed.js";
import { stateOf, TimeLimit } from "./jobs/facts.js";
import { Retry } from "./jobs/retry.js";
import { linkToRun } from "./jobs/step_runs.js";
import { Results, RunLog } from "./results.js";
import { Steps } from "./steps.js";

/** @param {{path: string[], query: URLSearchParams}} props */
export function Run({ path: [id], query }) {
  const source = useSource(runWithSteps(id));
  const [found] = source.items;
  if (!found) return html`<${Heading} title="Run ${id}" /><${Waiting} source=${source} />`;
  return html`<${LoadedRun} key=${id} ...${found} source=${source} query=${query} />`;
}

/** @param {{run: any, steps: any[], source: any, query: URLSearchParams}} props */
function LoadedRun({ run, steps, source, query }) {
  const { id } = run;
  const task = useTask();
  const progress = [run.state, run.finished_at, run.cancelled_by, run.awaiting_approval];
  const actions = useActions("runs", id, progress.join());
  const cancel = async (query = "") => {
    await call(`api/v1/runs/${id}/cancel${query}`, { method: "POST" });
    source.refresh();
  };
  const cancelButton =
    run.is_workflow && run.cancelled_by
      ? html`<${CancelCleanUp} id=${id} onConfirm=${() => cancel("?force=true")} />`
      : html` <button class="danger" aria-busy=${task.isRunning}
          onClick=${() => task.run(`Run ${id}`, cancel)}>Cancel</button>`;
  const parent = run.parent && to(["runs", run.parent], { step: run.step });
  return html`
    <nav class="path"><a href=${to(["jobs", run.job])}>${run.job}</a>
      ${parent && html` · step ${run.step} of <a href=${parent}>run ${run.parent}</a>`}</nav>
    <${Heading} title="Run ${id}">
      ${
        actions.allows("retry_from_failed") &&
        html`<${Retry} run=${run} label="Retry from the failed step" isPrimary
        title="Retry from the failed step?" action="Retry" query=${{ from_failed: true }} />`
      }
      ${actions.allows("retry") && html`<${Retry} run=${run} label="Run again" title="Run ${run.job} again?" action="Start" />`}
      ${!run.finished_at && actions.allows("cancel") && cancelButton}
    <//>
    <${Waiting} source=${source} />
    ${!source.failure && actions.failure && html`<${Problem} failure=${actions.failure} />`}
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <${DescriptionList} entries=${[
      ["State", html`<${State}>${stateOf(run)}<//>`],
      ["Exit code", run.exit_code],
      ["Reason", run.reason],
      ["User", run.user],
      ["Being cancelled by", !run.finished_at && run.cancelled_by],
      ["Executor", run.executor],
      ["Machines", run.machines?.names?.join(", ") ?? run.machines?.selector],
      ["Created", html`<${Age} of=${run.created_at} /> ago`],
      ["Duration", run.started_at && html`<${Duration} of=${run} />`],
      ["Time limit", run.deadline && html`<${TimeLimit} run=${run} />`],
      ["Retry of", linkToRun(run.retry_of)],
      ["Retried as", linkToRun(run.retried_as)],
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
    <${Results} run=${run} actions=${actions} />
    ${steps.length > 0 && html`<${Steps} run=${run} steps=${steps} query=${query} actions=${actions} />`}
    ${!steps.length && run.attempt > 0 && html`<${RunLog} run=${run} name=${id} actions=${actions} />`}`;
}

/** It takes the place of "Cancel", so it asks first. @param {{id: string, onConfirm: () => Promise<void>}} props */
function CancelCleanUp({ id, onConfirm }) {
  const [isAsking, setAsking] = useState(false);
  return html` <button class="danger" onClick=${() => setAsking(true)}>Stop the clean-up…</button>
    ${
      isAsking &&
      html`<${Confirm} title="Stop the clean-up of run ${id}?" action="Stop all steps" isDestructive
        onConfirm=${onConfirm} onClose=${() => setAsking(false)}>
        <p>The run is already being cancelled. This also stops the steps that clean up after it, and
          ${" "}leaves their work undone.</p><//>`
    }`;
}
