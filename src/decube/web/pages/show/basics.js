// Small components and formatters that all views use.
import { html, useLayoutEffect, useState } from "../core/html.js";
import { to } from "../core/router.js";
import { rejection } from "../core/session.js";

const PAIRS_MAX = 12;
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

const NARROW = matchMedia("(max-width: 46rem)");

/** Whether the screen is as narrow as a phone's. The component is rendered again when a phone turns. */
export function useIsNarrow() {
  const [isNarrow, setIsNarrow] = useState(NARROW.matches);
  useLayoutEffect(() => {
    const follow = () => setIsNarrow(NARROW.matches);
    NARROW.addEventListener("change", follow);
    return () => NARROW.removeEventListener("change", follow);
  }, []);
  return isNarrow;
}

/** @param {number} bytes */
export function size(bytes) {
  let unit = 0;
  let value = bytes;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit && value < 10 ? value.toFixed(1) : Math.round(value)} ${UNITS[unit]}`;
}

/** @param {number} value */
export function count(value) {
  return value.toLocaleString("en");
}

const GOOD =
  /^(running|succeeded|completed?|ready|active|bound|available|healthy|true|connected|synced)$/i;
const BAD =
  /fail|error|lost|backoff|crash|oom|notready|unhealthy|evicted|killed|unknown|false|warning|timed|not ready|damaged|^missing/i;
const BUSY =
  /pending|queued|starting|creating|terminating|progress|waiting|schedulingdisabled|stopping|partial|stalled/i;

/** Return the class for a state. @param {string} state */
export function toneOf(state) {
  if (GOOD.test(state)) return "good";
  if (BAD.test(state)) return "bad";
  return BUSY.test(state) ? "busy" : "plain";
}

/** @param {{children?: any, tone?: string}} props */
export function State({ children, tone }) {
  const text = [children].flat().join("");
  return html`<span class="state ${tone ?? toneOf(text)}">${text || "–"}</span>`;
}

/** Messages of servers begin with a small letter. @param {string} text */
export function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Show the text between backticks as code. @param {string} text */
export function withCommands(text) {
  return text.split("`").map((part, index) => (index % 2 ? command(part) : part));
}

/** A command that shows a page of the manual links to that page. @param {string} text */
function command(text) {
  const code = html`<code>${text}</code>`;
  const [, page, section = ""] = /^decube manual ([a-z0-9-]+)(#[\w-]+)?$/.exec(text) ?? [];
  return page ? html`<a class="manual" href=${`manual/${page}.html${section}`}>${code}</a>` : code;
}

/** @param {{failure: import("../core/api.js").Failure}} props */
export function Problem({ failure }) {
  const { message, user } = failure;
  // Bob and bob are different users.
  const text = user && message.startsWith(user) ? message : sentence(message);
  return html`<div class="problem" role="alert">
    <p>${withCommands(text.replace(/\.$/, ""))}.</p>
    ${failure.hint && html`<p class="soft">${withCommands(failure.hint)}</p>`}
  </div>`;
}

/** A part of the page is missing. Browsers do not ask for a module a second time. */
export function NotLoaded() {
  return html`<div class="problem" role="alert"><p>This part of the page did not load.</p>
    <p><button onClick=${() => location.reload()}>Load the page again</button></p></div>`;
}

/**
 * A placeholder while data loads, or the error if it cannot be loaded.
 * @param {{source: any, tools?: any, children?: any}} props `tools` can ask for other data
 */
export function Waiting({ source: { failure, isLoaded }, tools, children }) {
  if (failure?.needsSignIn) return html`<${SignInNote} />`;
  const hint = failure?.status === 0 ? "The page tries again by itself." : failure?.hint;
  const problem =
    failure && html`<${Problem} failure=${{ ...failure, message: failure.message, hint }} />`;
  // What is shown stays, with its terminals and texts, while the connection is interrupted.
  if (isLoaded && failure?.status !== 403) return html`${problem}${children}`;
  if (!failure) return html`<p class="soft loading">Loading…</p>`;
  return html`${problem}${tools && html`<div class="filters">${tools}</div>`}`;
}

/** The sign-in, which comes back to this view. */
export function signInAddress() {
  return to(["sign-in"], { back: location.hash.startsWith("#/sign-in") ? "" : location.hash });
}

/** Explains that a part of the page needs a sign-in. */
export function SignInNote() {
  return html`<div class="note">
    <h2>Sign in to see this</h2>
    ${rejection() && html`<p>${sentence(rejection())}.</p>`}
    <p><a class="button" href=${signInAddress()}>Sign in</a></p>
  </div>`;
}

/** @param {{title: any, children?: any}} props */
export function Heading({ title, children }) {
  return html`<header class="heading">
    <h1>${title}</h1><div class="tools">${children}</div></header>`;
}

/** Labels or annotations. A long list is collapsed at first. @param {{of: Record<string, string>}} props */
export function Pairs({ of }) {
  const all = Object.entries(of ?? {});
  if (!all.length) return html`<span class="soft">none</span>`;
  const draw = ([name, value]) => html`<code key=${name}>${name}=${value}</code> `;
  const rest = all.slice(PAIRS_MAX);
  return html`<span class="pairs">${all.slice(0, PAIRS_MAX).map(draw)}${
    rest.length > 0 &&
    html`<details><summary>${rest.length} more</summary>${rest.map(draw)}</details>`
  }</span>`;
}

/** @param {{entries: [string, any][]}} props */
export function DescriptionList({ entries }) {
  const shown = entries.filter(
    ([, value]) => value !== "" && value !== undefined && value !== null,
  );
  return html`<dl class="facts">
    ${shown.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}
  </dl>`;
}
