// The alerts that fire or were just resolved, and the silences.
import { html } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { addressOf } from "../../core/problems.js";
import { Heading, State, Waiting, withCommands } from "../../show/basics.js";
import { InNamespace } from "../../show/namespace_choice.js";
import { prose } from "../../show/prose.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";

/** The leader changes alerts only every few seconds. */
const POLL_MS = 5_000;
const OF_CLUSTER = { group: "decube", resource: "alerts" };
const OF_TEAM = { group: "decube", resource: "teamalerts" };
const OFF =
  "Alerts are off. `decube alerts receivers add` turns them on; see `decube manual alerts`.";

export function Alerts() {
  return html`<${InNamespace} view=${List} lists=${OF_TEAM} listsAll=${OF_CLUSTER} />`;
}

/** @param {{namespace: string, tools: any}} props with a namespace, those of its team */
function List({ namespace, tools }) {
  const path = `api/v1/alerts${namespace && `/namespaces/${encodeURIComponent(namespace)}`}`;
  const source = usePolled(path, POLL_MS);
  const { alerts = [], receivers } = source.value ?? {};
  const firing = alerts.filter((alert) => !alert.resolved_at);
  const resolved = alerts.filter((alert) => alert.resolved_at);
  return html`<${Heading} title="Alerts">${namespace && tools}<//>
    <${Waiting} source=${source}><div class="stacked">
    ${
      receivers
        ? html`<${SmallTable} title="Firing" rows=${firing.map(rowOf)} empty="No alert fires." />`
        : html`<div class="note">${withCommands(OFF)}</div>`
    }
    <${Silences} path=${`${path}/silences`} />
    <${SmallTable} title="Resolved within an hour" rows=${resolved.map(rowOf)} />
  </div><//>`;
}

/** @param {{path: string}} props */
function Silences({ path }) {
  const source = usePolled(path, POLL_MS);
  const rows = (source.value?.silences ?? []).map(({ id, match, ends_at: end, user, comment }) => ({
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
  const [label, href] = [visible(`${problem.kind} ${path}`), addressOf(problem)];
  return {
    State: html`<${State} tone=${state === "error" ? "bad" : "plain"}>${state}<//>`,
    Object: href ? html`<a href=${href}>${label}</a>` : label,
    Problem: html`${prose(problem.message)}
      ${step && html`<br /><small class="soft">${prose(step)}</small>`}`,
    Affected: visible(affected.join(", ")) + more,
    Age: html`<${Age} of=${resolved ?? alert.fired_at} />`,
  };
}
