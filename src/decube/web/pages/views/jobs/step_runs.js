// The runs of a step that has several: one for each machine of a fan-out, or each item of a loop.
import { html, useLayoutEffect, useRef, useState } from "../../core/html.js";
import { to } from "../../core/router.js";
import { count, State } from "../../show/basics.js";
import { visible } from "../../show/text.js";
import { Duration } from "../duration.js";
import { toneOfStep } from "../step_graph.js";

/** More do not fit without scrolling. */
const UNFILTERED_MAX = 8;

/** Return what identifies a run within its step. @param {any} step @param {any} run */
export function keyOf(step, run) {
  return step.is_loop ? run.item : run.executor;
}

/** @param {string} id */
export function linkToRun(id) {
  return id && html`<a href=${to(["runs", id])}>${id}</a>`;
}

/** @param {{step: any, shown: any, linkOf: (key: string) => string}} props */
export function StepRuns({ step, shown, linkOf }) {
  const [search, setSearch] = useState("");
  const [state, setState] = useState("");
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  // Only at first: the table must not move while the user reads it.
  useLayoutEffect(() => {
    const row = /** @type {HTMLElement | null} */ (box.current?.querySelector("[aria-current]"));
    if (box.current && row) box.current.scrollTop = row.offsetTop - box.current.clientHeight / 2;
  }, []);
  const noun = step.is_loop ? "items" : "machines";
  const names = [
    step.is_loop ? "Item" : "Machine",
    "State",
    "Exit code",
    "Attempts",
    "Duration",
    "Reason",
    "Run",
  ];
  const found = step.runs.filter(
    (run) =>
      (!state || run.state === state) &&
      keyOf(step, run).toLowerCase().includes(search.toLowerCase()),
  );
  return html`${
    step.runs.length > UNFILTERED_MAX &&
    html`<div class="filters">
      <input type="search" placeholder="Filter ${noun}" aria-label="Filter ${noun}" value=${search}
        onInput=${(event) => setSearch(event.target.value)} />
      <${StateCounts} runs=${step.runs} chosen=${state} onChoose=${setState} /></div>`
  }
    <div class="plain machines" ref=${box} tabindex="0" role="region" aria-label="The ${noun} of ${step.name}"><table>
    <thead><tr>${names.map((name) => html`<th key=${name} scope="col">${name}</th>`)}</tr></thead>
    <tbody>${found.map(
      (run) => html`<tr key=${keyOf(step, run)} aria-current=${run === shown ? "true" : undefined}>
        <td class="key"><a href=${linkOf(keyOf(step, run))}>${visible(keyOf(step, run))}</a></td>
        <td><${State} tone=${toneOfStep(run.state)}>${run.state}<//></td>
        <td>${run.exit_code}</td><td>${run.attempt || ""}</td>
        <td>${run.started_at && html`<${Duration} of=${run} />`}</td>
        <td>${run.reason}</td><td>${linkToRun(run.id)}</td></tr>`,
    )}</tbody></table>
    ${!found.length && html`<p class="soft">No row matches the filter.</p>`}</div>`;
}

/** How many runs are in each state. Each is a filter. @param {{runs: any[], chosen: string, onChoose: (state: string) => void}} props */
function StateCounts({ runs, chosen, onChoose }) {
  // The chosen one stays when its last run has moved on, so that it can be turned off.
  const counts = new Map(chosen ? [[chosen, 0]] : []);
  for (const { state } of runs) counts.set(state, (counts.get(state) ?? 0) + 1);
  return [...counts].sort().map(
    ([state, number]) => html`<button key=${state} aria-pressed=${state === chosen}
      onClick=${() => onChoose(state === chosen ? "" : state)}>
      ${count(number)} <${State} tone=${toneOfStep(state)}>${state}<//></button>`,
  );
}
