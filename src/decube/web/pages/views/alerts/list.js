// The alerts that fire or were just resolved, and the silences.
import { call } from "../../core/api.js";
import { html } from "../../core/html.js";
import { Source, shared, useSource } from "../../core/source.js";
import { Heading, State, sentence, Waiting, withCommands } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";

const POLL_MS = 5_000;

/** The latest response of a route. The leader changes alerts only every few seconds. */
class Polled extends Source {
  /** @type {any} */
  value = {};

  /** @param {string} path */
  constructor(path) {
    super();
    this.path = path;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    while (!signal.aborted) {
      this.value = await call(this.path, { signal });
      this.isLoaded = true;
      this.failure = null;
      this.changed();
      await new Promise((done) => setTimeout(done, POLL_MS));
    }
  }
}

/** @type {(name: string, make: () => Polled) => Polled} */
const sources = shared();
const polled = (/** @type {string} */ path) => sources(path, () => new Polled(path));

const OFF =
  "Alerts are off. `decube alerts receivers add` turns them on; see `decube manual alerts`.";

export function Alerts() {
  const source = useSource(polled("api/v1/alerts"));
  const { alerts = [], receivers } = source.value;
  const firing = alerts.filter((alert) => !alert.resolved_at);
  const resolved = alerts.filter((alert) => alert.resolved_at);
  return html`<${Heading} title="Alerts" /><${Waiting} source=${source}>
    ${
      receivers
        ? html`<${SmallTable} title="Firing" rows=${firing.map(rowOf)} empty="No alert fires." />`
        : html`<div class="note">${withCommands(OFF)}</div>`
    }
    <${Silences} />
    <${SmallTable} title="Resolved within an hour" rows=${resolved.map(rowOf)} />
  <//>`;
}

function Silences() {
  const source = useSource(polled("api/v1/alerts/silences"));
  const rows = (source.value.silences ?? []).map(({ id, match, ends_at: end, user, comment }) => ({
    Id: id,
    Matches:
      Object.entries(match)
        .filter(([, pattern]) => pattern)
        .map((pair) => visible(pair.join("=")))
        .join(", ") || "all",
    Ends: html`<${Age} of=${end} />`,
    User: visible(user),
    Comment: visible(comment),
  }));
  return html`<${Waiting} source=${source}>
    <${SmallTable} title="Silences" rows=${rows} empty="No alert is silenced." /><//>`;
}

/** @param {any} alert */
function rowOf(alert) {
  const { problem, affected, affected_count: total, resolved_at: resolved } = alert;
  const path = [problem.namespace, problem.title || problem.name].filter(Boolean).join("/");
  const state = resolved ? "resolved" : alert.silenced_by ? "silenced" : alert.severity;
  const step = !resolved && problem.next_step;
  const more = total > affected.length ? ` and ${total - affected.length} more` : "";
  return {
    State: html`<${State} tone=${state === "error" ? "bad" : "plain"}>${state}<//>`,
    Object: visible(`${problem.kind} ${path}`),
    Problem: html`${sentence(visible(problem.message))}
      ${step && html`<br /><small class="soft">${withCommands(sentence(visible(step)))}</small>`}`,
    Affected: visible(affected.join(", ")) + more,
    Age: html`<${Age} of=${resolved ?? alert.fired_at} />`,
  };
}
