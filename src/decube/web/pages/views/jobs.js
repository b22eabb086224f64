// Jobs, their runs, and the machines that run them.
import { call, Failure } from "../core/api.js";
import { html } from "../core/html.js";
import { list } from "../core/lists.js";
import { useAllowedOwn } from "../core/permissions.js";
import { to, useGo } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, State, Waiting } from "../show/basics.js";
import { useLoaded, useTask } from "../show/dialog.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";
import { Age } from "../show/time.js";
import { Duration, secondsOf } from "./duration.js";
import { StepGraph } from "./step_graph.js";

export function Jobs() {
  const jobs = useSource(list("jobs"));
  const runs = useSource(list("runs"));
  const lastRuns = new Map(runs.items.toReversed().map((run) => [run.job, run]));
  const lastOf = (job) => lastRuns.get(job.name);
  const columns = [
    { name: "Name", value: (job) => job.name },
    {
      name: "Last run",
      value: (job) => lastOf(job)?.state ?? "",
      isState: true,
      width: 20,
      cell: (job) => html`<${LastRun} run=${lastOf(job)} isCut=${runs.isCut} />`,
    },
    { name: "Description", value: (job) => job.description },
    { name: "Image or command", value: actionOf },
  ];
  return html`<${Heading} title="Jobs" />
    <${Waiting} source=${jobs}>
      <${DataTable} name="jobs" columns=${columns} rows=${jobs.items} isCut=${jobs.isCut} keyOf=${(job) => job.name}
        linkOf=${(job) => to(["jobs", job.name])}
        empty=${html`There are no jobs. <code>decube jobs create</code> publishes one.`} />
    <//>`;
}

/** @param {any} job */
function actionOf({ steps, image_name: image, command }) {
  if (steps.length) return `steps: ${steps.map((step) => step.name).join(", ")}`;
  return image || command.join(" ");
}

/** @param {{run: any, isCut: boolean}} props `isCut`: older runs were not read */
function LastRun({ run, isCut }) {
  if (!run) return html`<span class="soft">${isCut ? "not among the latest" : "–"}</span>`;
  return html`<a class="quiet" href=${to(["runs", run.id])}><${State}>${run.state}<//></a>
    ${" "}<span class="soft"><${Age} of=${run.created_at} /> ago</span>`;
}

/** @param {{path: string[]}} props */
export function Job({ path: [name] }) {
  const jobs = useSource(list("jobs"));
  const job = jobs.items.find((candidate) => candidate.name === name);
  return html`<nav class="path"><a href=${to(["jobs"])}>Jobs</a></nav><${Heading} title=${name} />
    <${Waiting} source=${jobs}>
      ${
        job
          ? html`<p>${job.description}</p>
              ${job.steps.some((step) => step.approval) && html`<${Warnings} key=${job.resource_version} name=${name} />`}
              ${job.steps.length > 0 && html`<${StepGraph} steps=${job.steps} />`}
              <${RunForm} job=${job} />
              <h2>Runs</h2><${RunTable} job=${name} />`
          : html`<div class="note">There is no job with this name.</div>`
      }<//>`;
}

/** What the server warned of when the job was published. @param {{name: string}} props */
function Warnings({ name }) {
  const { value } = useLoaded(() => call(`api/v1/jobs/${encodeURIComponent(name)}`));
  return (value?.warnings ?? []).map(
    (warning) => html`<p key=${warning} class="note warning">${warning}</p>`,
  );
}

/** Upload a file, and return the argument that refers to it. @param {File} file */
async function upload(file) {
  if (!crypto.subtle) {
    const hint = "`decube jobs run --upload NAME=PATH` works without it.";
    throw new Failure(400, "the browser needs HTTPS to upload a file", { hint });
  }
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await file.arrayBuffer()));
  const hex = [...digest].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const options = { method: "PUT", body: file, type: "application/octet-stream" };
  return (await call(`api/v1/uploads/${hex}/content`, options)).argument;
}

/** @param {{job: any}} props */
function RunForm({ job }) {
  const task = useTask();
  const go = useGo();
  const mayRun = useAllowedOwn("create", "runs");
  const parameters = job.env_vars.args ?? [];
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    // An emptied field with a default means "", or the server would apply the default again.
    const hasDefault = (name) => parameters.some((each) => each.name === name && each.default);
    const filled = [...form].filter(([name, value]) =>
      value instanceof File ? value.name : value || hasDefault(name),
    );
    void task.run(`Run ${job.name}`, async () => {
      const values = await Promise.all(
        filled.map(async ([name, value]) => [
          name,
          value instanceof File ? await upload(value) : value,
        ]),
      );
      const { run } = await call("api/v1/runs", {
        method: "POST",
        body: { job: job.name, arguments: Object.fromEntries(values) },
      });
      go(to(["runs", run.id]));
    });
  };
  return html`<form class="fields" onSubmit=${submit}>
    ${parameters.map(
      (
        parameter,
      ) => html`<label key=${parameter.name}><span>${parameter.name}${parameter.required && " *"}</span>
      <${Field} parameter=${parameter} />
      <small class="soft">${parameter.description}</small></label>`,
    )}
    ${mayRun && html`<button class="primary" aria-busy=${task.isRunning}>Run</button>`}
    ${mayRun === false && html`<p class="soft">Your roles do not allow running jobs.</p>`}
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
  </form>`;
}

/** @param {{parameter: any}} props */
function Field({ parameter }) {
  const { name, type, choices = [], pattern, required, secret, default: usual = "" } = parameter;
  if (type === "file") return html`<input name=${name} required=${required} type="file" />`;
  const values = type === "boolean" ? ["true", "false"] : choices;
  if (values.length) {
    const chosen = type === "boolean" ? usual.toLowerCase() : usual;
    return html`<select name=${name} required=${required && !usual}>
      ${!usual && html`<option></option>`}
      ${values.map((value) => html`<option key=${value} value=${value} selected=${value === chosen}>${value}</option>`)}
    </select>`;
  }
  // An input would drop the line breaks.
  if (usual.includes("\n") && !secret) {
    return html`<textarea name=${name} required=${required} defaultValue=${usual}></textarea>`;
  }
  return html`<input name=${name} required=${required} defaultValue=${usual} autocomplete="off"
    type=${secret ? "password" : "text"} pattern=${pattern || undefined} />`;
}

/** @param {{job?: string}} props */
export function RunTable({ job }) {
  const runs = useSource(list("runs", job ? new URLSearchParams({ job }).toString() : ""));
  const columns = [
    ...(job ? [] : [{ name: "Job", value: (run) => run.job }]),
    { name: "Run", value: (run) => run.id },
    stateColumn("State", (run) => run.state),
    { name: "Exit code", value: (run) => run.exit_code ?? "" },
    { name: "Reason", value: (run) => run.reason },
    { name: "User", value: (run) => run.user },
    { name: "Executor", value: (run) => run.executor },
    {
      name: "Duration",
      value: secondsOf,
      width: 8,
      cell: (run) => html`<${Duration} of=${run} />`,
    },
    ageColumn("Created", (run) => run.created_at),
  ];
  return html`<${Waiting} source=${runs}>
    <${DataTable} name="runs" columns=${columns} rows=${runs.items} isCut=${runs.isCut} keyOf=${(run) => run.id}
      linkOf=${(run) => to(["runs", run.id])} empty="There are no runs." /><//>`;
}

export function Runs() {
  return html`<${Heading} title="Runs" /><${RunTable} />`;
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
