// What the form of a run asks the server for: computed choices, and the machines that match.
import { call } from "../../core/api.js";
import { html, useEffect, useState } from "../../core/html.js";
import { pathOfNamed } from "../../core/job_names.js";
import { Problem } from "../../show/basics.js";

const TYPING_PAUSE_MS = 200;
const REFRESH_MS = 10_000;

/**
 * Read a route now and then; "" reads nothing. The last response stays until the next has arrived.
 * @param {string} route @param {string} version that of the job
 * @returns {{value?: any, failure?: any}}
 */
function useRefreshed(route, version) {
  const [result, setResult] = useState(/** @type {{value?: any, failure?: any}} */ ({}));
  useEffect(() => {
    if (!route) return;
    let isCurrent = true;
    const read = async () => {
      const next = await call(route).then(
        (value) => ({ value }),
        (failure) => ({ failure }),
      );
      if (!isCurrent) return;
      setResult((last) => ({ value: last.value, ...next }));
      timer = setTimeout(read, REFRESH_MS);
    };
    let timer = setTimeout(read, result.value ? TYPING_PAUSE_MS : 0);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [route, version]);
  return result;
}

/** Return a function that gives the `choices` and `error` of a parameter. @param {any} job */
export function useComputedChoices(job) {
  const isNeeded = (job.env_vars.args ?? []).some((parameter) => parameter.choices_from);
  const route = isNeeded ? pathOfNamed("jobs", job.name, "/choices") : "";
  const { value, failure } = useRefreshed(route, job.resource_version);
  return (/** @type {string} */ name) =>
    value?.parameters.find((parameter) => parameter.name === name) ?? { error: failure?.message };
}

/**
 * A value that leaves the choices is deselected: no other takes its place unnoticed.
 * @param {{parameter: any, choices?: string[], error?: string}} props
 */
export function ComputedField({ parameter, choices, error }) {
  const { name, required, default: usual = "" } = parameter;
  const [chosen, setChosen] = useState(usual);
  const problem = error || (choices?.length === 0 && "There is nothing to choose now.");
  return html`<select name=${name} required=${required || usual !== ""} aria-busy=${!choices && !error}
      value=${choices?.includes(chosen) ? chosen : ""} onChange=${(event) => setChosen(event.target.value)}>
      <option value=""></option>
      ${(choices ?? []).map((value) => html`<option key=${value} value=${value}>${value}</option>`)}
    </select>
    ${problem && html`<small class="note warning" role="status">${problem}</small>`}`;
}

export const NO_MACHINES = { selector: "", names: /** @type {string[]} */ ([]) };

/**
 * Chooses machines by label or name. Its inputs have no names, which are those of parameters.
 * @param {{job: any, choice: typeof NO_MACHINES, onChange: (choice: typeof NO_MACHINES) => void}} props
 */
export function MachinePicker({ job, choice, onChange }) {
  const query = { selector: choice.selector.trim(), names: choice.names.join(",") };
  const route = pathOfNamed("jobs", job.name, "/machines", query);
  const { value, failure } = useRefreshed(route, job.resource_version);
  const { required, machines_max: limit } = job.choose_machines;
  const isWorkflow = job.steps.length > 0;
  const known = value?.machines ?? [];
  // A ticked machine that has disconnected stays listed, so that it can be unticked.
  const gone = choice.names.filter((name) => !known.some((machine) => machine.name === name));
  const machines = [...known, ...gone.map((name) => ({ name, labels: {}, is_chosen: false }))];
  const toggle = (/** @type {string} */ name) => {
    const others = isWorkflow ? choice.names.filter((other) => other !== name) : [];
    onChange({ ...choice, names: choice.names.includes(name) ? others : [...others, name] });
  };
  const isMissing = required && !query.selector && !query.names;
  const count = known.filter((machine) => machine.is_chosen).length;
  const summary = `${count} of ${known.length} match${isWorkflow ? "" : "; the job runs on one"}.`;
  return html`<fieldset class="machine-picker">
    <legend>Machines${required && " *"}${limit > 0 && ` (at most ${limit})`}</legend>
    <label><span>By label</span>
      <input value=${choice.selector} placeholder="zone=a,!canary" autocomplete="off"
        onInput=${(event) => onChange({ ...choice, selector: event.target.value })} /></label>
    <ul class="machines">${machines.map(
      ({ name, labels, is_chosen: isChosen }) => html`<li key=${name}><label>
        <input type="checkbox" checked=${choice.names.includes(name)} onChange=${() => toggle(name)} />
        <span>${name}</span>
        <small class="soft">${Object.entries(labels)
          .map((pair) => pair.join("="))
          .join(" ")}</small>
        ${isChosen && !isMissing && html`<b>matches</b>`}</label></li>`,
    )}</ul>
    <p role="status" class=${value?.error && !isMissing ? "note warning" : "soft"}>
      ${value && (isMissing ? "Tick a machine, or give a label." : value.error || summary)}</p>
    ${failure && html`<${Problem} failure=${failure} />`}
  </fieldset>`;
}
