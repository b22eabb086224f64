// All objects of one kind of Kubernetes' API.
import { grants } from "../core/grants.js";
import { html, useMemo } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { table } from "../core/kubernetes.js";
import { problems as allProblems, problemsOfKind } from "../core/problems.js";
import { setQuery, toObject } from "../core/router.js";
import { has } from "../core/server.js";
import { useSource } from "../core/source.js";
import { count, Heading, Waiting } from "../show/basics.js";
import { columnOf } from "../show/cells.js";
import { NamespaceField } from "../show/namespace_choice.js";
import { Reason } from "../show/reason.js";
import { DataTable } from "../show/table.js";

/** Fits "CrashLoopBackOff" and its symbol, whichever rows are measured. */
const PROBLEM_WIDTH = 20;

/** @typedef {import("../core/kubernetes.js").Kind} Kind */
/** @typedef {import("../core/kubernetes.js").Row} Row */
/** @typedef {import("../core/problems.js").Problem} Problem */

/** @param {{path: string[], query: URLSearchParams}} props */
export function Objects({ path: [group, resource], query }) {
  const { isLoaded } = useSource(kinds);
  const own = useSource(grants());
  const kind = kinds.find(resource, group === "core" ? "" : group);
  if (!has("kubernetes")) {
    return html`<${Heading} title=${resource} /><div class="note">
      <p>This server has no Kubernetes API. <code>decube up --orchestrator</code> serves it.</p></div>`;
  }
  if (!kind) {
    return html`<${Heading} title=${resource} /><${Waiting} source=${kinds}>
      ${isLoaded && html`<div class="note">The server has no kind ${resource}.</div>`}<//>`;
  }
  // The roles say which namespace to list. A member would be denied all of them.
  if (!own.value && !own.failure) {
    return html`<${Heading} title=${plural(kind)} /><${Waiting} source=${own} />`;
  }
  return html`<${OfKind} key=${group + resource} kind=${kind} query=${query} />`;
}

/** @param {{kind: Kind, query: URLSearchParams}} props */
function OfKind({ kind, query }) {
  const own = useSource(grants()).value?.namespacesToList(kind);
  const namespace = query.get("namespace") || (kind.isNamespaced && own?.[0]) || "";
  const selector = query.get("labels") ?? "";
  const isOnlyBad = query.get("only") === "unhealthy";
  const source = useSource(table(kind, namespace, selector));
  const health = useSource(problemsOfKind(kind, namespace));
  const problems = useMemo(
    // Of an object's problems, the first is the most severe.
    () => new Map(health.items.toReversed().map((problem) => [keyOf(problem), problem])),
    [health.items],
  );
  const rows = useMemo(
    () =>
      isOnlyBad ? source.list.filter((row) => problems.has(keyOf(row.metadata))) : source.list,
    [source.list, isOnlyBad, problems],
  );
  // With `value`, each change of the list would replace what is typed and not entered yet.
  const tools = html`
    ${kind.isNamespaced && html`<${NamespaceField} chosen=${namespace} choices=${own} />`}
    <input type="text" placeholder="Labels: app=web" aria-label="Label selector"
      key=${`labels ${selector}`} defaultValue=${selector}
      onChange=${(event) => setQuery({ labels: event.target.value.trim() })} />
    <label><input type="checkbox" checked=${isOnlyBad}
      onChange=${() => setQuery({ only: isOnlyBad ? "" : "unhealthy" })} /> only unhealthy</label>`;
  const gap = gapOf(health);
  const calm = gap || !health.isLoaded ? "No problem is known yet." : html`<${NoneMarked} />`;
  const needsNamespace = source.failure?.status === 403 && kind.isNamespaced && !namespace;
  return html`
    <${Heading} title=${plural(kind)} />
    ${needsNamespace && html`<p>If your role is not for the whole cluster, enter a namespace below.</p>`}
    <${Waiting} source=${source} tools=${tools}>
      ${gap && html`<p class="soft">${gap}</p>`}
      <${ObjectTable} kind=${kind} definitions=${source.columns} rows=${rows} tools=${tools}
        problems=${problems} empty=${isOnlyBad ? calm : undefined} />
    <//>`;
}

/** The problem of another object, such as a failed backup, can concern these too. */
function NoneMarked() {
  const { total, hidden, isLoaded } = useSource(allProblems());
  if (isLoaded && !total && !hidden.length) return "All are healthy.";
  return html`No problem names one of these.${total > 0 && html` The <a href="#/">overview</a> has other problems.`}`;
}

/** @param {{namespace?: string, name: string}} object */
function keyOf({ namespace = "", name }) {
  return `${namespace}/${name}`;
}

/** Say why a row without a mark can be unhealthy. @param {ReturnType<typeof problemsOfKind>} health */
function gapOf({ items, total, failure }) {
  const cause = failure?.status
    ? failure
    : items.find((problem) => problem.group === undefined && problem.reason === "CheckFailed");
  if (cause) return `Rows are not marked: ${cause.message}.`;
  if (total === items.length) return "";
  return `Only ${count(items.length)} of ${count(total)} problems are marked. Choose a namespace.`;
}

/**
 * @param {{
 *   kind: Kind,
 *   definitions: {name: string, priority: number}[],
 *   rows: Row[],
 *   problems?: Map<string, Problem>,
 *   tools?: any,
 *   empty?: any,
 * }} props
 */
export function ObjectTable({ kind, definitions, rows, problems, tools, empty }) {
  const plain = useMemo(() => columnsOf(definitions, kind.isNamespaced), [definitions]);
  const columns = useMemo(
    () => (problems?.size ? [plain[0], problemColumn(problems), ...plain.slice(1)] : plain),
    [plain, problems],
  );
  // The first column of events is an age, and the newest are wanted.
  const isEvents = kind.resource === "events";
  return html`<${DataTable} name=${kind.resource} columns=${columns} rows=${rows} tools=${tools}
    empty=${empty} sort=${isEvents ? "Last Seen" : ""} keyOf=${(row) => row.metadata.uid}
    linkOf=${({ metadata }) => toObject(kind, metadata)} />`;
}

/** @param {Map<string, Problem>} problems @returns {import("../show/table.js").Column<Row>} */
function problemColumn(problems) {
  const problemOf = (row) => problems.get(keyOf(row.metadata));
  return {
    name: "Problem",
    isState: true,
    width: PROBLEM_WIDTH,
    value: (row) => problemOf(row)?.reason ?? "",
    cell: (row) => problemOf(row) && html`<${Reason} problem=${problemOf(row)} />`,
  };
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
