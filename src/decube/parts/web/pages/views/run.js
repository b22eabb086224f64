// One run of a job: its state, its live log, and what can be done with it.
import { call } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";
import { list } from "../core/lists.js";
import { go, to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, Problem, State, Waiting } from "../show/basics.js";
import { Log } from "../show/log.js";
import { Age } from "../show/time.js";
import { Duration } from "./duration.js";

const OVER = ["SUCCEEDED", "FAILED", "TIMED_OUT", "CANCELLED", "LOST"];

/** @param {{path: string[]}} props */
export function Run({ path: [id] }) {
  const runs = useSource(list("runs"));
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const [old, setOld] = useState(/** @type {any} */ (null));
  const run = runs.items.find((candidate) => candidate.id === id) ?? old;
  const path = `api/v1/runs/${encodeURIComponent(id)}`;
  useEffect(() => {
    // The list has only the latest runs.
    if (runs.isLoaded && !run) call(path).then((found) => setOld(found.run), setFailure);
  }, [runs.isLoaded, !run]);
  if (!run) {
    return html`<${Heading} title="Run ${id}" />
      <${Waiting} source=${runs}>${failure && html`<${Problem} failure=${failure} />`}<//>`;
  }
  /** @param {string} action */
  const act = async (action) => {
    try {
      const response = await call(`${path}/${action}`, { method: "POST" });
      setFailure(null);
      if (action === "retry") go(to(["runs", response.run.id]));
    } catch (error) {
      setFailure(error);
    }
  };
  const log = `${path}/log?follow=true`;
  const isOver = OVER.includes(run.state);
  return html`
    <nav class="path"><a href=${to(["jobs", run.job])}>${run.job}</a></nav>
    <${Heading} title="Run ${id}">
      ${isOver && html`<button onClick=${() => void act("retry")}>Run again</button>`}
      ${!isOver && html`<button class="danger" onClick=${() => void act("cancel")}>Cancel</button>`}
    <//>
    ${failure && html`<${Problem} failure=${failure} />`}
    <${DescriptionList} entries=${[
      ["State", html`<${State}>${run.state}<//>`],
      ["Exit code", run.exit_code],
      ["Reason", run.reason],
      ["User", run.user],
      ["Executor", run.executor],
      ["Created", html`<${Age} of=${run.created_at} /> ago`],
      ["Duration", run.started_at && html`<${Duration} of=${run} />`],
      ["Schedule", run.schedule],
      ["Attempts", run.attempt > 1 && run.attempt],
      [
        "Arguments",
        Object.entries(run.arguments).map(
          ([name, value]) => html`<code key=${name}>${name}=${value}</code> `,
        ),
      ],
    ].filter(([, value]) => value !== false)} />
    ${run.attempt > 0 && html`<${Log} key=${run.attempt} path=${log} name=${id} />`}`;
}
