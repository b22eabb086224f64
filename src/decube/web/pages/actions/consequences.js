// What a change would do, as `decube plan` prints it. It never holds up the dialog that shows it.
import { call } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";

const ENTRIES_MAX = 20;
const VERDICTS = { "no-change": "no change", safe: "a safe change", harm: "harm" };
const TONES = { harm: "bad", warning: "busy", info: "" };

/** Plans once, and stops the server's sandbox when it is removed. @param {{change: any}} props */
export function Consequences({ change }) {
  const [{ report, failure }, setResult] = useState(/** @type {any} */ ({}));
  useEffect(() => {
    const running = new AbortController();
    const options = { method: "POST", body: { changes: [change] }, signal: running.signal };
    call("kubernetes/decube/v1/change-plans", options).then(
      (value) => setResult({ report: value }),
      (error) => running.signal.aborted || setResult({ failure: error }),
    );
    return () => running.abort();
  }, []);
  const waiting = failure ? `There is no plan: ${failure.message}` : "Planning the consequences…";
  return html`<section class="consequences" aria-label="Plan" aria-live="polite">
    ${report ? html`<${Report} report=${report} />` : html`<p class="soft">${waiting}</p>`}
  </section>`;
}

/** @param {{report: any}} props */
function Report({ report: { verdict, entries, unknowns } }) {
  const isHarm = (entry) => Number(entry.severity === "harm");
  const count = verdict === "safe" ? entries.filter((e) => e.severity === "warning").length : 0;
  const warnings = count > 0 ? `, with ${count} ${count === 1 ? "warning" : "warnings"}` : "";
  return html`<h3 class=${verdict === "harm" ? "bad" : ""}>Plan: ${VERDICTS[verdict]}${warnings}</h3>
    <${Entries} entries=${entries.toSorted((a, b) => isHarm(b) - isHarm(a))} />
    ${
      unknowns.length > 0 &&
      html`<details class="soft"><summary>What this plan cannot know</summary>
        <${Entries} entries=${unknowns} /></details>`
    }`;
}

/** @param {{entries: any[]}} props */
function Entries({ entries }) {
  const more = entries.length - ENTRIES_MAX;
  return html`<ul>${entries.slice(0, ENTRIES_MAX).map(
    ({ subject, severity, message, causes = [], next_step: step }, index) => html`<li key=${index}>
      <strong class=${TONES[severity]}>${nameOf(subject)}</strong> ${message}
      ${causes.map((cause) => html`<p class="soft">because ${nameOf(cause.subject)} ${cause.message}</p>`)}
      <${NextStep} step=${causes.findLast((cause) => cause.next_step)?.next_step ?? step} />
    </li>`,
  )}${more > 0 && html`<li>and ${more} more</li>`}</ul>`;
}

/** @param {{step?: string}} props */
function NextStep({ step }) {
  return step ? html`<p class="soft">next step: ${step}</p>` : null;
}

function nameOf({ kind, resource, namespace, name }) {
  return name ? `${kind} ${namespace ? `${namespace}/` : ""}${name}` : resource;
}
