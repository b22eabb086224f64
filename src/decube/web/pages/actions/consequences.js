// What a change would do, as `decube plan` prints it.
import { call } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";
import { withCommands } from "../show/basics.js";

const ENTRIES_MAX = 20;
/** A slow plan must not hold up an urgent action. */
const AWAITED_MS_MAX = 10_000;
const VERDICTS = {
  "no-change": "no change",
  safe: "a safe change",
  unknown: "not fully examined",
  harm: "harm",
};
const TONES = { harm: "bad", warning: "busy", info: "" };

/**
 * Plans once, and stops the server's sandbox when it is removed.
 * @param {{change: any, onSettled?: () => void}} props `onSettled` ends a dialog's wait for the plan
 */
export function Consequences({ change, onSettled }) {
  const [{ report, failure }, setResult] = useState(/** @type {any} */ ({}));
  useEffect(() => {
    const running = new AbortController();
    const options = { method: "POST", body: { changes: [change] }, signal: running.signal };
    call("kubernetes/decube/v1/change-plans?allow_unknown=true", options).then(
      (value) => setResult({ report: value }),
      (error) => running.signal.aborted || setResult({ failure: error }),
    );
    return () => running.abort();
  }, []);
  useEffect(() => {
    const timer = setTimeout(() => onSettled?.(), report || failure ? 0 : AWAITED_MS_MAX);
    return () => clearTimeout(timer);
  }, [report, failure]);
  const waiting = failure ? `There is no plan: ${failure.message}` : "Planning the consequences…";
  return html`<section class="consequences" aria-label="Plan" aria-live="polite">
    ${report ? html`<${Report} report=${report} />` : html`<p class="soft">${waiting}</p>`}
  </section>`;
}

/** @param {{report: any}} props */
function Report({ report: { verdict, entries, unknowns } }) {
  const isHarm = (entry) => Number(entry.severity === "harm");
  const count = verdict === "harm" ? 0 : entries.filter((e) => e.severity === "warning").length;
  const isPartial = verdict === "safe" && unknowns.some(({ reason }) => reason === "PartialView");
  const scope = isPartial ? " for what you may read" : "";
  const warnings = count > 0 ? `, with ${count} ${count === 1 ? "warning" : "warnings"}` : "";
  return html`<h3 class=${verdict === "harm" ? "bad" : ""}>Plan: ${VERDICTS[verdict]}${scope}${warnings}</h3>
    <${Entries} entries=${entries.toSorted((a, b) => isHarm(b) - isHarm(a))} />
    ${
      unknowns.length > 0 &&
      html`<details class="soft" open=${verdict === "unknown"}><summary>What this plan cannot know</summary>
        <${Entries} entries=${unknowns} /></details>`
    }`;
}

/** @param {{entries: any[]}} props */
function Entries({ entries }) {
  const [shownMax, setShownMax] = useState(ENTRIES_MAX);
  const more = entries.length - shownMax;
  return html`<ul>${entries.slice(0, shownMax).map(
    ({ subject, severity, message, causes = [], affected = [], next_step: step }, index) =>
      html`<li key=${index}>
      <strong class=${TONES[severity]}>${nameOf(subject)}</strong> ${withCommands(message)}
      ${causes.map((cause) => html`<p class="soft">because ${nameOf(cause.subject)} ${withCommands(cause.message)}</p>`)}
      ${affected.length > 0 && html`<p class="soft">affects ${affected.map(nameOf).join(", ")}</p>`}
      <${NextStep} step=${causes.findLast((cause) => cause.next_step)?.next_step ?? step} />
    </li>`,
  )}</ul>
    ${more > 0 && html`<button type="button" onClick=${() => setShownMax(entries.length)}>Show ${more} more</button>`}`;
}

/** @param {{step?: string}} props */
function NextStep({ step }) {
  return step ? html`<p class="soft">next step: ${withCommands(step)}</p>` : null;
}

function nameOf({ kind, resource, namespace, name }) {
  return name ? `${kind} ${namespace ? `${namespace}/` : ""}${name}` : resource;
}
