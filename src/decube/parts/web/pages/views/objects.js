// All objects of one kind of Kubernetes' API.
import { html, useMemo } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { table } from "../core/kubernetes.js";
import { setQuery, to } from "../core/router.js";
import { has } from "../core/server.js";
import { useSource } from "../core/source.js";
import { Heading, Waiting } from "../show/basics.js";
import { columnOf } from "../show/cells.js";
import { DataTable } from "../show/table.js";
import { useNow } from "../show/time.js";
import { problemsOf } from "./pod_health.js";

const STEP_MS = 10_000;

/** @typedef {import("../core/kubernetes.js").Kind} Kind */
/** @typedef {import("../core/kubernetes.js").Row} Row */

/** @param {{path: string[], query: URLSearchParams}} props */
export function Objects({ path: [group, resource], query }) {
  const { isLoaded } = useSource(kinds);
  const kind = kinds.find(resource, group === "core" ? "" : group);
  if (!has("kubernetes")) {
    return html`<${Heading} title=${resource} /><div class="note">
      <p>This server has no Kubernetes API. <code>decube up --orchestrator</code> serves it.</p></div>`;
  }
  if (!kind) {
    return html`<${Heading} title=${resource} /><${Waiting} source=${kinds}>
      ${isLoaded && html`<div class="note">The server has no kind ${resource}.</div>`}<//>`;
  }
  return html`<${OfKind} key=${group + resource} kind=${kind} query=${query} />`;
}

/** @param {{kind: Kind, query: URLSearchParams}} props */
function OfKind({ kind, query }) {
  const namespace = query.get("namespace") ?? "";
  const selector = query.get("labels") ?? "";
  const isOnlyBad = query.get("only") === "unhealthy";
  const source = useSource(table(kind, namespace, selector));
  const isPods = kind.resource === "pods" && !kind.group;
  const now = useNow(isOnlyBad ? STEP_MS : Number.MAX_SAFE_INTEGER);
  const rows = useMemo(
    () =>
      isOnlyBad ? problemsOf(source.list, source.columns, now).map(({ row }) => row) : source.list,
    [source.list, isOnlyBad, now],
  );
  // With `value`, each change of the list would replace what is typed and not entered yet.
  const tools = html`
    ${
      kind.isNamespaced &&
      html`<input type="text" placeholder="All namespaces" aria-label="Namespace"
      key=${`namespace ${namespace}`} defaultValue=${namespace}
      onChange=${(event) => setQuery({ namespace: event.target.value.trim() })} />`
    }
    <input type="text" placeholder="Labels: app=web" aria-label="Label selector"
      key=${`labels ${selector}`} defaultValue=${selector}
      onChange=${(event) => setQuery({ labels: event.target.value.trim() })} />
    ${
      isPods &&
      html`<label><input type="checkbox" checked=${isOnlyBad}
      onChange=${() => setQuery({ only: isOnlyBad ? "" : "unhealthy" })} /> only unhealthy</label>`
    }`;
  return html`
    <${Heading} title=${plural(kind)} />
    <${Waiting} source=${source} tools=${tools}>
      <${ObjectTable} kind=${kind} definitions=${source.columns} rows=${rows} tools=${tools}
        empty=${isOnlyBad ? "All pods are healthy." : undefined} />
    <//>`;
}

/**
 * @param {{
 *   kind: Kind,
 *   definitions: {name: string, priority: number}[],
 *   rows: Row[],
 *   tools?: any,
 *   empty?: string,
 * }} props
 */
export function ObjectTable({ kind, definitions, rows, tools, empty }) {
  const columns = useMemo(() => columnsOf(definitions, kind.isNamespaced), [definitions]);
  const basePath = ["kubernetes", kind.group || "core", kind.resource];
  // The first column of events is an age, and the newest are wanted.
  const isEvents = kind.resource === "events";
  return html`<${DataTable} name=${kind.resource} columns=${columns} rows=${rows} tools=${tools}
    empty=${empty} sort=${isEvents ? "Last Seen" : ""} keyOf=${(row) => row.metadata.uid}
    linkOf=${({ metadata }) => to([...basePath, metadata.namespace || "-", metadata.name])} />`;
}

/** @param {{kind: string, resource: string}} kind */
export function plural({ kind, resource }) {
  if (kind.endsWith("s")) return resource.endsWith("ses") ? `${kind}es` : kind;
  return `${kind.replace(/([^aeiou])y$/, "$1ie")}s`;
}

/** @param {{name: string, priority: number}[]} definitions @param {boolean} isNamespaced */
function columnsOf(definitions, isNamespaced) {
  const columns = definitions.map(columnOf);
  if (isNamespaced) {
    columns.splice(1, 0, { name: "Namespace", value: (row) => row.metadata.namespace ?? "" });
  }
  const labels = ({ metadata }) => Object.entries(metadata.labels ?? {});
  columns.push({
    name: "Labels",
    isExtra: true,
    value: (row) =>
      labels(row)
        .map(([key, value]) => `${key}=${value}`)
        .join(" "),
  });
  return columns;
}
