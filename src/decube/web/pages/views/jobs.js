// Jobs, their runs, and the machines that run them.
import { call, Failure } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { inNamespaceOf, namespaceOf, pathOfNamed, shortName } from "../core/job_names.js";
import { list, scopedList } from "../core/lists.js";
import { to, useGo } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, State, Waiting } from "../show/basics.js";
import { useLoaded, useTask } from "../show/dialog.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";
import { Age } from "../show/time.js";
import { Duration, secondsOf } from "./duration.js";
import { useActions } from "./jobs/allowed.js";
import { MachinePicker, NO_MACHINES, useComputedChoices } from "./jobs/choices.js";
import { JobFacts, stateOf } from "./jobs/facts.js";
import {
  chosenNamespace,
  chosenRunFilters,
  chosenStart,
  emptyTextOf,
  NamespaceFilter,
  RunFilters,
  RunPages,
} from "./jobs/filters.js";
import { GitSources } from "./jobs/git_sources.js";
import { useLastRuns } from "./jobs/last_runs.js";
import { filledIn, isAtField, Parameters } from "./jobs/parameters.js";
import { useStartOnce } from "./jobs/starting.js";
import { StepGraph } from "./step_graph.js";

export function Jobs() {
  const namespace = chosenNamespace();
  const jobs = useSource(scopedList("jobs", { namespace }));
  const runs = useSource(scopedList("runs", { namespace }));
  const lastOf = useLastRuns(jobs.items, runs);
  const columns = [
    { name: "Name", value: (job) => job.name },
    {
      name: "Last run",
      value: (job) => stateOf(lastOf(job) ?? { state: "" }),
      isState: true,
      width: 20,
      cell: (job) => html`<${LastRun} run=${lastOf(job)} />`,
    },
    { name: "Description", value: (job) => job.description },
    { name: "Image or command", value: actionOf },
  ];
  return html`<${Heading} title="Jobs"><${NamespaceFilter} /><//>
    <${Waiting} source=${jobs}>
      <${DataTable} name="jobs" columns=${columns} rows=${jobs.items} isCut=${jobs.isCut} keyOf=${(job) => job.name}
        linkOf=${(job) => to(["jobs", job.name])}
        empty=${emptyTextOf(jobs, html`There are no jobs. <code>decube jobs create</code> publishes one.`)} />
    <//>
    <${GitSources} namespace=${namespace} />`;
}

/** @param {any} job */
function actionOf({ steps, image_name: image, command }) {
  if (steps.length) return `steps: ${steps.map((step) => step.name).join(", ")}`;
  return image || command.join(" ");
}

/** @param {{run: any}} props */
function LastRun({ run }) {
  if (!run) return html`<span class="soft">${run === null ? "–" : "…"}</span>`;
  return html`<a class="quiet" href=${to(["runs", run.id])}><${State}>${stateOf(run)}<//></a>
    ${" "}<span class="soft"><${Age} of=${run.created_at} /> ago</span>`;
}

/** @param {{path: string[]}} props */
export function Job({ path }) {
  const name = path.join("/");
  const jobs = useSource(scopedList("jobs", { namespace: namespaceOf(name) }));
  const job = jobs.items.find((candidate) => candidate.name === name);
  return html`<nav class="path"><a href=${to(["jobs"])}>Jobs</a></nav><${Heading} title=${name} />
    <${Waiting} source=${jobs}>
      ${
        job
          ? html`<p>${job.description}</p>
              <${JobFacts} job=${job} />
              ${job.steps.some((step) => step.approval) && html`<${Warnings} key=${job.resource_version} name=${name} />`}
              ${job.steps.length > 0 && html`<${StepGraph} steps=${job.steps} />`}
              <${RunForm} key=${job.uid} job=${job} />
              <h2>Runs</h2><${RunTable} job=${name} />`
          : html`<div class="note">${emptyTextOf(jobs, "There is no job with this name.")}</div>`
      }<//>`;
}

/** What the server warned of when the job was published. @param {{name: string}} props */
function Warnings({ name }) {
  const { value } = useLoaded(() => call(pathOfNamed("jobs", name)));
  return (value?.warnings ?? []).map(
    (warning) => html`<p key=${warning} class="note warning">${warning}</p>`,
  );
}

/** Upload a file, and return the argument that refers to it. @param {File} file @param {string} job */
async function upload(file, job) {
  if (!crypto.subtle) {
    const hint = "`decube jobs run --upload NAME=PATH` works without it.";
    throw new Failure(400, "the browser needs HTTPS to upload a file", { hint });
  }
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await file.arrayBuffer()));
  const hex = [...digest].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const options = { method: "PUT", body: file, type: "application/octet-stream" };
  return (await call(inNamespaceOf(`api/v1/uploads/${hex}/content`, job), options)).argument;
}

/** @param {{job: any}} props */
function RunForm({ job }) {
  const task = useTask();
  const go = useGo();
  const startOnce = useStartOnce();
  const actions = useActions("jobs", job.name, job.resource_version);
  const mayRun = actions.allows("run");
  const [openedGeneration] = useState(job.generation);
  const parameters = job.env_vars.args ?? [];
  const computedFor = useComputedChoices(job);
  const [machines, setMachines] = useState(NO_MACHINES);
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    // Enter submits a form also without its button.
    if (!mayRun) return;
    const filled = filledIn(/** @type {HTMLFormElement} */ (event.target), parameters);
    void task.run(`Run ${job.name}`, async () => {
      const values = await Promise.all(
        filled.map(async ([name, value]) => [
          name,
          value instanceof File ? await upload(value, job.name) : value,
        ]),
      );
      const choice = job.choose_machines && { ...machines, selector: machines.selector.trim() };
      const body = { job: job.name, arguments: Object.fromEntries(values), machines: choice };
      const { run } = await startOnce(body, (key) =>
        call(inNamespaceOf("api/v1/runs", job.name), {
          method: "POST",
          body: { ...body, idempotency_key: key },
        }),
      );
      go(to(["runs", run.id]));
    });
  };
  return html`<form class="fields" onSubmit=${submit}>
    <${Parameters} parameters=${parameters} computedFor=${computedFor} failure=${task.failure} />
    ${job.choose_machines && html`<${MachinePicker} job=${job} choice=${machines} onChange=${setMachines} />`}
    ${mayRun && html`<button class="primary" aria-busy=${task.isRunning}>Run</button>`}
    ${job.generation !== openedGeneration && html`<p class="note warning" role="status">This job was published again. The fields keep their values, and Run starts the new definition.</p>`}
    ${actions.denied.run && html`<p class="soft">${actions.denied.run}.</p>`}
    ${actions.failure && html`<${Problem} failure=${actions.failure} />`}
    ${task.failure && !isAtField(task.failure, parameters) && html`<${Problem} failure=${task.failure} />`}
  </form>`;
}

/** @param {any} run */
function reasonOf({ reason, exit_code: code }) {
  return reason || (code ? `exit code ${code}` : "");
}

/** @param {{job?: string}} props */
export function RunTable({ job }) {
  const filters = chosenRunFilters();
  const scope = job
    ? { namespace: namespaceOf(job), job: shortName(job) }
    : { namespace: chosenNamespace(), job: "" };
  const runs = useSource(scopedList("runs", { ...scope, ...filters, continue: chosenStart() }));
  const which = runs.isCut
    ? "none of the runs read so far"
    : chosenStart()
      ? "no older run"
      : "no run";
  const empty = Object.values(filters).some(Boolean)
    ? `The filters match ${which}.`
    : `There are no ${chosenStart() && "older "}runs.`;
  const columns = [
    ...(job ? [] : [{ name: "Job", value: (run) => run.job }]),
    { name: "Run", value: (run) => run.id },
    stateColumn("State", stateOf),
    { name: "Exit code", value: (run) => run.exit_code ?? "", isExtra: true },
    { name: "Reason", value: reasonOf },
    { name: "User", value: (run) => run.user },
    // With the name of the job, it does not fit a window of 1280 px.
    { name: "Executor", value: (run) => run.executor, isExtra: !job },
    {
      name: "Duration",
      value: secondsOf,
      width: 8,
      cell: (run) => html`<${Duration} of=${run} />`,
    },
    ageColumn("Created", (run) => run.created_at),
    {
      name: "Labels",
      value: (run) =>
        Object.entries(run.labels)
          .map((pair) => pair.join("="))
          .join(" "),
      isExtra: true,
    },
  ];
  // Outside of `Waiting`, the filters keep the focus while the list loads.
  return html`${job && html`<div class="filters"><${RunFilters} /></div>`}
    <${Waiting} source=${runs}>
    <${DataTable} name="runs" columns=${columns} rows=${runs.items} isCut=${runs.isCut} keyOf=${(run) => run.id}
      tools=${html`<${RunPages} next=${runs.next} />`}
      linkOf=${(run) => to(["runs", run.id])} empty=${emptyTextOf(runs, empty)} /><//>`;
}

export function Runs() {
  return html`<${Heading} title="Runs"><div class="filters"><${NamespaceFilter} /><${RunFilters} /></div><//>
    <${RunTable} />`;
}

export function Executors() {
  const executors = useSource(list("executors"));
  const columns = [
    { name: "Name", value: (executor) => executor.name },
    {
      name: "Running",
      value: (executor) => `${executor.running ?? 0} of ${executor.capacity ?? "?"}`,
    },
    {
      name: "Labels",
      value: (executor) =>
        Object.entries(executor.labels ?? {})
          .map((pair) => pair.join("="))
          .join(" "),
    },
  ];
  return html`<${Heading} title="Executors" />
    <${Waiting} source=${executors}>
      <${DataTable} name="executors" columns=${columns} rows=${executors.items}
        keyOf=${(executor) => executor.name}
        empty=${html`No executor is connected. <code>decube executor start</code> starts one.`} />
    <//>`;
}
