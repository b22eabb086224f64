// The problems that need attention, each with its cause and a link to its object.
import { html, useState } from "../core/html.js";
import { addressOf, problems } from "../core/problems.js";
import { token } from "../core/session.js";
import { useSource } from "../core/source.js";
import {
  count,
  Problem as Failure,
  sentence,
  signInAddress,
  withCommands,
} from "../show/basics.js";
import { Reason } from "../show/reason.js";
import { visible } from "../show/text.js";
import { Age } from "../show/time.js";

/** @typedef {import("../core/problems.js").Problem} Problem */

const SHOWN_MAX = 10;

export function Attention() {
  const { items, total, errors, hidden, isLoaded, failure } = useSource(problems());
  const [isOpen, setOpen] = useState(false);
  if (failure?.status) return html`<${Failure} failure=${failure} />`;
  if (!isLoaded) return null;
  const shown = isOpen ? items : items.slice(0, SHOWN_MAX);
  const unseen = hidden.length > 0 && html`<${Unseen} areas=${hidden} />`;
  if (!total) {
    // Without a connection, the last result says nothing about the present.
    const subject = unseen ? "Nothing that you may see" : "Nothing";
    const isCalm = !failure && (!unseen || Boolean(token()));
    return html`<section class="attention">
      ${isCalm && html`<p class="calm">${subject} needs attention.</p>`}${unseen}</section>`;
  }
  return html`<section class="attention ${errors ? "" : "warnings"}"><h2>Needs attention</h2>
    <ul>${shown.map((problem) => html`<${Row} problem=${problem} />`)}</ul>
    ${
      shown.length < items.length
        ? html`<p><button onClick=${() => setOpen(true)}>Show ${count(items.length - shown.length)} more</button></p>`
        : total > items.length && html`<p class="soft">And ${count(total - items.length)} more.</p>`
    }${unseen}</section>`;
}

/** @param {{areas: string[]}} props */
function Unseen({ areas }) {
  return token()
    ? html`<p class="soft">You may not see the problems of ${areas.join(", ")}.</p>`
    : html`<p class="soft"><a href=${signInAddress()}>Sign in</a>
      ${" "}to see the problems of ${areas.join(", ")}.</p>`;
}

/** @param {{problem: Problem}} props */
function Row({ problem }) {
  const { kind, namespace, name, title, message, since, next_step: step } = problem;
  const label = visible(title || name);
  const href = addressOf(problem);
  return html`<li><span class="soft">${kind}</span>
    <span>${href ? html`<a href=${href}>${label}</a>` : label}
      ${namespace && html` <span class="soft">in ${namespace}</span>`}</span>
    <${Reason} problem=${problem} />
    <span class="why">${withCommands(sentence(visible(message)))}
      ${since && html` <span class="soft">(<${Age} of=${since} /> ago)</span>`}
      ${step && html`<small class="soft">${withCommands(sentence(visible(step)))}</small>`}</span></li>`;
}
