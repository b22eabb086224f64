// A step that awaits approval: what is decided on, and a form for the values that it asks for.
import { call } from "../../core/api.js";
import { html, useRef, useState } from "../../core/html.js";
import { runWithSteps } from "../../core/lists.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";
import { filledIn, isAtField, Parameters } from "./parameters.js";

/** @typedef {ReturnType<typeof import("../../show/dialog.js").useTask>} Task */

/** @param {{run: any, step: any, task: Task, actions: import("./allowed.js").Actions}} props */
export function Approval({ run, step, task, actions }) {
  const section = useRef(/** @type {HTMLElement | null} */ (null));
  const [decidedPx, setDecidedPx] = useState(0);
  if (step.state !== "AWAITING_APPROVAL") {
    // It keeps the place of the form, so that a second click does not approve the next step.
    const style = { minHeight: `${decidedPx}px` };
    return decidedPx
      ? html`<p class="note" style=${style}>Step ${step.name}: ${step.reason}.</p>`
      : null;
  }
  const { groups, message, expires_at: expiry } = step.approval;
  const mayApprove = actions.allows(`approve/${step.name}`);
  const mayReject = actions.allows(`reject/${step.name}`);
  const denial = !mayReject && actions.denied[`approve/${step.name}`];
  const keepPlace = () => setDecidedPx(section.current?.offsetHeight ?? 0);
  return html`<section ref=${section} class="note approval" aria-label="Approval of ${step.name}">
    <h2>Step ${step.name} awaits approval</h2>
    ${message && html`<p>${visible(message)}</p>`}
    <${Subject} approval=${step.approval} />
    <p class="soft">A member of ${groups.join(" or ")} decides.
      ${expiry && html` The request expires <${Age} of=${expiry} />.`}</p>
    ${denial && html`<p class="soft">${denial}.</p>`}
    ${
      (mayApprove || mayReject) &&
      html`<${Decision} run=${run} step=${step} task=${task} mayApprove=${mayApprove} mayReject=${mayReject} onDecide=${keepPlace} />`
    }
  </section>`;
}

/** @param {{approval: any}} props */
function Subject({ approval }) {
  const {
    arguments: given,
    machines = [],
    outputs,
    values,
    has_all_outputs: isComplete,
  } = approval;
  const rows = [
    ...Object.entries(given).map((pair) => ["parameter", ...pair]),
    ...(machines.length ? [["choice at the start", "machines", machines.join(", ")]] : []),
    ...outputs.map(({ step, key, name, value }) => [
      `output of ${step}${key && `/${key}`}`,
      name,
      value,
    ]),
    ...Object.entries(values).map((pair) => ["earlier approval", ...pair]),
  ];
  return html`${
    rows.length > 0 &&
    html`<div class="plain subject" tabindex="0" role="region" aria-label="Parameters and outputs"><table>
      <thead><tr><th scope="col">Name</th><th scope="col">Value</th><th scope="col">From</th></tr></thead>
      <tbody>${rows.map(
        ([source, name, value]) => html`<tr><td>${name}</td>
          <td><pre>${visible(value)}</pre></td><td class="soft">${visible(source)}</td></tr>`,
      )}</tbody></table></div>`
  }
    ${!isComplete && html`<p>Some outputs did not fit here. The steps below have all of them.</p>`}
    ${Object.keys(values).length > 0 && html`<p>This approval is requested again. Its values cannot change.</p>`}`;
}

/** @param {{run: any, step: any, task: Task, mayApprove: boolean, mayReject: boolean, onDecide: () => void}} props */
function Decision({ run, step, task, mayApprove, mayReject, onDecide }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const [comment, setComment] = useState("");
  const [invalid, setInvalid] = useState(/** @type {any} */ (null));
  const isAsking = mayApprove && !Object.keys(step.approval.values).length;
  const parameters = isAsking ? step.approval.parameters : [];
  /** @param {"approve" | "reject"} decision @param {object} [values] */
  const decide = (decision, values) =>
    task.run(`Step ${step.name} of run ${run.id}`, async () => {
      const path = `api/v1/runs/${run.id}/steps/${encodeURIComponent(step.name)}/${decision}`;
      setInvalid(null);
      onDecide();
      try {
        await call(path, { method: "POST", body: { comment, values } });
      } catch (failure) {
        if (!form.current?.isConnected || !isAtField(failure, parameters)) throw failure;
        setInvalid(failure);
      }
      runWithSteps(run.id).refresh();
    });
  const approve = () => {
    const filled = filledIn(/** @type {HTMLFormElement} */ (form.current), parameters);
    void decide("approve", parameters.length ? Object.fromEntries(filled) : undefined);
  };
  // It has no submit button, so Enter approves nothing.
  return html`<form ref=${form} noValidate onSubmit=${(event) => event.preventDefault()}>
    ${parameters.length > 0 && html`<div class="fields"><${Parameters} parameters=${parameters} failure=${invalid} /></div>`}
    <div class="line">
      <label>Comment<input value=${comment} onInput=${(event) => setComment(event.target.value)} /></label>
      ${mayApprove && html`<button type="button" class="primary" aria-busy=${task.isRunning} onClick=${approve}>Approve</button>`}
      ${mayReject && html`<button type="button" class="danger" aria-busy=${task.isRunning} onClick=${() => void decide("reject")}>Reject</button>`}
    </div></form>`;
}
