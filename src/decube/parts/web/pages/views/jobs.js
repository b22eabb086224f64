// Jobs, their runs, and the machines that run them.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { list } from "../core/lists.js";
import { go, to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, State, Waiting } from "../show/basics.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";
import { Age } from "../show/time.js";
import { Duration, secondsOf } from "./duration.js";

export function Jobs() {
  const jobs = useSource(list("jobs"));
  const runs = useSource(list("runs"));
  const lastOf = (job) => runs.items.find((run) => run.job === job.name);
  const columns = [
    { name: "Name", value: (one) => one.name },
    {
      name: "Last run",
      value: (one) => lastOf(one)?.state ?? "",
      isState: true,
      width: 20,
      cell: (one) => html`<${LastRun} run=${lastOf(one)} />`,
    },
    { name: "Description", value: (one) => one.description },
    { name: "Image or command", value: (one) => one.image_name || one.command.join(" ") },
  ];
  return html`<${Heading} title="Jobs" />
    <${Waiting} source=${jobs}>
      <${DataTable} name="jobs" columns=${columns} rows=${jobs.items} isCut=${jobs.isCut} keyOf=${(one) => one.name}
        linkOf=${(one) => to(["jobs", one.name])}
        empty=${html`There are no jobs. <code>decube jobs create</code> publishes one.`} />
    <//>`;
}

/** @param {{run: any}} props */
function LastRun({ run }) {
  if (!run) return html`<span class="soft">–</span>`;
  return html`<a class="quiet" href=${to(["runs", run.id])}><${State}>${run.state}<//></a>
    ${" "}<span class="soft"><${Age} of=${run.created_at} /> ago</span>`;
}

/** @param {{path: string[]}} props */
export function Job({ path: [name] }) {
  const jobs = useSource(list("jobs"));
  const job = jobs.items.find((one) => one.name === name);
  return html`<nav class="path"><a href=${to(["jobs"])}>Jobs</a></nav><${Heading} title=${name} />
    <${Waiting} source=${jobs}>
      ${
        job
          ? html`<p>${job.description}</p><${RunForm} job=${job} />
              <h2>Runs</h2><${RunTable} job=${name} />`
          : html`<div class="note">There is no job with this name.</div>`
      }<//>`;
}

/** @param {{job: any}} props */
function RunForm({ job }) {
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const [isBusy, setIsBusy] = useState(false);
  const parameters = job.env_vars.args ?? [];
  /** @param {SubmitEvent} event */
  const submit = async (event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const filled = [...form].filter(([, value]) => value !== "");
    setIsBusy(true);
    try {
      const { run } = await call("api/v1/runs", {
        method: "POST",
        body: { job: job.name, arguments: Object.fromEntries(filled) },
      });
      go(to(["runs", run.id]));
    } catch (error) {
      setFailure(error);
      setIsBusy(false);
    }
  };
  return html`<form class="fields" onSubmit=${submit}>
    ${parameters.map(
      (one) => html`<label key=${one.name}><span>${one.name}${one.required && " *"}</span>
      <${Field} parameter=${one} />
      <small class="soft">${one.description}</small></label>`,
    )}
    <button class="primary" disabled=${isBusy}>Run</button>
    ${failure && html`<${Problem} failure=${failure} />`}
  </form>`;
}

/** @param {{parameter: any}} props */
function Field({ parameter }) {
  const { name, type, choices = [], pattern, required, secret, default: usual = "" } = parameter;
  const values = type === "boolean" ? ["true", "false"] : choices;
  if (values.length) {
    return html`<select name=${name}>${required || html`<option></option>`}${values.map(
      (value) => html`<option key=${value} selected=${value === usual}>${value}</option>`,
    )}</select>`;
  }
  return html`<input name=${name} required=${required} defaultValue=${usual} autocomplete="off"
    type=${secret ? "password" : "text"} pattern=${pattern || undefined} />`;
}

/** @param {{job?: string}} props */
export function RunTable({ job }) {
  const runs = useSource(list("runs", job ? new URLSearchParams({ job }).toString() : ""));
  const columns = [
    ...(job ? [] : [{ name: "Job", value: (one) => one.job }]),
    { name: "Run", value: (one) => one.id },
    stateColumn("State", (one) => one.state),
    { name: "Exit code", value: (one) => one.exit_code ?? "" },
    { name: "Reason", value: (one) => one.reason },
    { name: "User", value: (one) => one.user },
    { name: "Executor", value: (one) => one.executor },
    {
      name: "Duration",
      value: secondsOf,
      width: 8,
      cell: (one) => html`<${Duration} of=${one} />`,
    },
    ageColumn("Created", (one) => one.created_at),
  ];
  return html`<${Waiting} source=${runs}>
    <${DataTable} name="runs" columns=${columns} rows=${runs.items} isCut=${runs.isCut} keyOf=${(one) => one.id}
      linkOf=${(one) => to(["runs", one.id])} empty="It has not run yet." /><//>`;
}

export function Runs() {
  return html`<${Heading} title="Runs" /><${RunTable} />`;
}

export function Executors() {
  const executors = useSource(list("executors"));
  const columns = [
    { name: "Name", value: (one) => one.name },
    {
      name: "Running",
      value: (one) => `${one.running ?? 0} of ${one.capacity ?? "?"}`,
    },
    {
      name: "Labels",
      value: (one) =>
        Object.entries(one.labels ?? {})
          .map((pair) => pair.join("="))
          .join(" "),
    },
  ];
  return html`<${Heading} title="Executors" />
    <${Waiting} source=${executors}>
      <${DataTable} name="executors" columns=${columns} rows=${executors.items}
        keyOf=${(one) => one.name}
        empty=${html`No executor is connected. <code>decube executor start</code> starts one.`} />
    <//>`;
}
