// What a run has produced: its log, values and files.
import { download } from "../core/download.js";
import { html, useState } from "../core/html.js";
import { DescriptionList, Pairs, Problem, size } from "../show/basics.js";
import { Log } from "../show/log.js";

/** @typedef {import("./jobs/allowed.js").Actions} Actions */

/** The log of the latest attempt, or of a chosen one. @param {{run: any, name: string, actions: Actions}} props */
export function RunLog({ run, name, actions }) {
  const [earlier, setEarlier] = useState(0);
  if (actions.denied.read_log) return html`<p class="soft">${actions.denied.read_log}.</p>`;
  if (!actions.allows("read_log")) return null;
  const attempt = earlier || run.attempt;
  const path = `api/v1/runs/${run.id}/log?attempt=${attempt}`;
  const choose = (number) => setEarlier(number === run.attempt ? 0 : number);
  return html`${run.attempt > 1 && html`<${Attempts} run=${run} chosen=${attempt} onChoose=${choose} />`}
    <${Log} key=${attempt} path="${path}&follow=true" name=${name}
      whole=${{ path, file: `run-${run.id}-attempt-${attempt}.log` }} />`;
}

/** @param {{run: any, chosen: number, onChoose: (number: number) => void}} props */
function Attempts({ run, chosen, onChoose }) {
  // A run records only its recent attempts, but each has a log.
  const attempts = Array.from({ length: run.attempt }, (_, place) => ({
    number: place + 1,
    ...(place + 1 === run.attempt ? run : run.attempts?.find(({ number }) => number === place + 1)),
  }));
  const { executor, exit_code: code, reason } = attempts[chosen - 1];
  const facts = [executor && `on ${executor}`, reason || (code && `exit code ${code}`)];
  return html`<div class="filters">
    <select aria-label="Attempt" value=${chosen} onChange=${(event) => onChoose(Number(event.target.value))}>
      ${attempts.map(
        ({ number, state }) =>
          html`<option key=${number} value=${number}>Attempt ${number}${state && `: ${state}`}</option>`,
      )}</select>
    <span class="soft">${facts.filter(Boolean).join(", ")}</span></div>`;
}

/** @param {{run: any, actions: Actions}} props */
export function Results({ run: { id, outputs = {}, files = [] }, actions }) {
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const save = (name) =>
    download(`api/v1/runs/${id}/files/${encodeURIComponent(name)}`, name.split("/").at(-1)).then(
      () => setFailure(null),
      setFailure,
    );
  const buttons = files.map(
    (file) => html`<button key=${file.name} onClick=${() => void save(file.name)}>${file.name}
      ${" "}<span class="soft">${size(file.size_bytes)}</span></button> `,
  );
  const hasOutputs = Object.keys(outputs).length > 0;
  if (!hasOutputs && !files.length) return null;
  const mayDownload = files.length > 0 && actions.allows("download_files");
  return html`<${DescriptionList} entries=${[
    ["Outputs", hasOutputs ? html`<${Pairs} of=${outputs} />` : ""],
    ["Files", mayDownload ? buttons : files.map((file) => file.name).join(", ")],
  ]} />
    ${failure && html`<${Problem} failure=${failure} />`}`;
}
