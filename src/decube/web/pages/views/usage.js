// The graphs of CPU, memory and disk of a node or a workload.
import { html, useMemo } from "../core/html.js";
import { pathOf } from "../core/kubernetes.js";
import { MONITORING, Polled } from "../core/monitoring.js";
import { setQuery } from "../core/router.js";
import { useSource } from "../core/source.js";
import { sentence, size, Waiting, withCommands } from "../show/basics.js";
import { HistoryChart } from "../show/history_chart.js";

const REFRESH_MS = 30_000;
const RANGES = new Map([
  ["1h", "1 hour"],
  ["6h", "6 hours"],
  ["24h", "1 day"],
  ["7d", "7 days"],
]);

/** @param {{kind: any, object: any, query: URLSearchParams}} props */
export function Usage({ kind, object: { metadata }, query }) {
  const requested = query.get("range") ?? "";
  const range = RANGES.has(requested) ? requested : "1h";
  const objectPath = pathOf(kind, metadata.namespace, metadata.name);
  const path = `${objectPath.replace("kubernetes", `${MONITORING}/usage`)}?range=${range}`;
  const source = useSource(useMemo(() => new Polled(path, REFRESH_MS), [path]));
  const history = source.value;
  const isOfOwner = history && history.subject !== `${kind.kind}/${metadata.name}`;
  return html`
    <div class="filters">
      <label>Range <select value=${range} onChange=${(event) => setQuery({ range: event.target.value })}>
        ${[...RANGES].map(([value, title]) => html`<option key=${value} value=${value}>${title}</option>`)}
      </select></label>
      ${isOfOwner && html`<span class="soft">all pods of ${history.subject.replace("/", " ")}</span>`}
    </div>
    <${Waiting} source=${source}>${history && html`<${Graphs} history=${history} />`}<//>`;
}

/** @param {{history: any}} props */
function Graphs({ history: { namespace, times, series, note } }) {
  const problem = note && html`<div class="note">${withCommands(sentence(note))}.</div>`;
  if (series.cpu.every((value) => value === null)) {
    return (
      problem ||
      html`<p class="soft">There are no samples in this range. Nodes report one each minute.</p>`
    );
  }
  const limit = namespace ? "limit" : "capacity";
  const graph = (title, resource) => {
    const lines = [
      { role: "used", name: "used", values: series[resource] },
      { role: "peak", name: "peak", values: series[`${resource}_peak`] },
      { role: "request", name: "requested", values: series[`${resource}_request`] },
      { role: "limit", name: limit, values: series[`${resource}_limit`] },
    ].filter(({ role, values }) => {
      if (role === "peak") return values?.some((value, at) => value !== series[resource][at]);
      return role === "used" || values?.some(Boolean);
    });
    const format = resource === "cpu" ? cores : (bytes) => size(Math.round(bytes));
    return html`<${HistoryChart} key=${resource} title=${title} times=${times} lines=${lines}
      isBytes=${resource !== "cpu"} format=${format} />`;
  };
  const hasVolumes = series.volumes.some(Boolean) || series.volumes_request.some(Boolean);
  return html`${problem}<div class="usages">
    ${graph("CPU", "cpu")}${graph("Memory", "memory")}
    ${graph(namespace ? "Ephemeral storage" : "Disk", "disk")}
    ${hasVolumes && graph("Volumes", "volumes")}</div>`;
}

/** Return CPU as in manifests: 250m, or 1.5. @param {number} value */
function cores(value) {
  if (value >= 1 || !value) return `${Number(value.toFixed(2))}`;
  return `${Number((value * 1000).toFixed(value < 0.01 ? 1 : 0))}m`;
}
