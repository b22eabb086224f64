// One object: its actions, why it is unhealthy, and tabs with its state, its YAML, its history, its logs and its usage.
import { html, useMemo, useState } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { WatchedObject } from "../core/kubernetes.js";
import { setQuery, toKind } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Waiting } from "../show/basics.js";
import { Actions } from "./actions.js";
import { DeletedPods } from "./deleted_pods.js";
import { Editor } from "./editor.js";
import { History } from "./history.js";
import { plural } from "./objects.js";
import { PodLog } from "./pod_log.js";
import { Summary } from "./summary.js";
import { Terminal } from "./terminal.js";
import { Usage } from "./usage.js";
import { Why } from "./why.js";
import { hasPods, WorkloadLog } from "./workload_log.js";

/** @param {{path: string[], query: URLSearchParams}} props */
export function ObjectPage({ path: [group, resource, place, name], query }) {
  useSource(kinds);
  const kind = kinds.find(resource, group === "core" ? "" : group);
  // In the path of a request, these would mean the collection and its namespace.
  if (!kind || !name || name === "." || name === "..") {
    return html`<${Heading} title=${name ?? resource} /><${Waiting} source=${kinds}>
      <div class="note">There is no such object.</div><//>`;
  }
  return html`<${Known} key=${[group, resource, place, name].join("/")} kind=${kind}
    namespace=${place === "-" ? "" : place} name=${name} tab=${query.get("tab") ?? ""} query=${query} />`;
}

/** @typedef {import("../core/kubernetes.js").Kind} Kind */

/**
 * Return the title and the view of each tab, by its name in the address.
 * @param {Kind} kind @returns {Map<string, [string, any]>}
 */
function tabsOf(kind) {
  const tabs = new Map();
  tabs.set("", ["Summary", Summary]).set("yaml", ["YAML", Editor]);
  tabs.set("history", ["History", History]);
  if (hasPods(kind)) tabs.set("log", ["Log", WorkloadLog]);
  if (kind.resource === "pods" && !kind.group) {
    tabs.set("log", ["Log", ({ object }) => html`<${PodLog} pod=${object} />`]);
    tabs.set("terminal", ["Terminal", ({ object }) => html`<${Terminal} pod=${object} />`]);
  }
  const core = kind.group ? "" : kind.resource;
  const runsPods = hasPods(kind) || core === "pods";
  if (runsPods || core === "namespaces") {
    tabs.set("deleted", [core === "pods" ? "Last log" : "Deleted pods", DeletedPods]);
  }
  if (runsPods || core === "nodes") tabs.set("usage", ["Usage", Usage]);
  return tabs;
}

/** @param {{kind: Kind, namespace: string, name: string, tab: string, query: URLSearchParams}} props */
function Known({ kind, namespace, name, tab: requested, query }) {
  // The values of a Secret are read, and the audit log says so, only when a user asks for them.
  const [isWhole, setIsWhole] = useState(kind.group !== "" || kind.resource !== "secrets");
  const source = useSource(
    useMemo(() => new WatchedObject(kind, namespace, name, isWhole), [isWhole]),
  );
  const tabs = useMemo(() => tabsOf(kind), []);
  const tab = tabs.has(requested) ? requested : "";
  const { object } = source;
  const content = () => {
    const [, View] = tabs.get(tab) ?? [];
    if (tab === "history" || tab === "deleted") {
      return html`<${View} kind=${kind} object=${object ?? { metadata: { namespace, name } }} />`;
    }
    if (!object) return null;
    if (tab === "yaml" && !isWhole) return html`<${Hidden} onShow=${() => setIsWhole(true)} />`;
    return html`<${View} kind=${kind} object=${object} query=${query} />`;
  };
  const list = toKind(kind, { namespace });
  return html`
    <nav class="path"><a href=${list}>${plural(kind)}</a>${namespace && ` in ${namespace}`}</nav>
    <${Heading} title=${name}>${object && html`<${Actions} kind=${kind} object=${object} />`}<//>
    <${Waiting} source=${source}>
      <div class="tabs" role="tablist">${[...tabs].map(
        ([tabName, [title]]) => html`
        <button key=${tabName} role="tab" aria-selected=${tabName === tab}
          onClick=${() => setQuery({ tab: tabName })}>${title}</button>`,
      )}</div>
      ${!object && html`<div class="note">${source.hasExisted ? "It was deleted." : "It does not exist."}</div>`}
      ${object && html`<${Why} kind=${kind} object=${object} />`}
      ${content()}
    <//>`;
}

/** @param {{onShow: () => void}} props */
function Hidden({ onShow }) {
  return html`<div class="note">
    <p>This object has secret values. The audit log notes who reads them.</p>
    <button onClick=${onShow}>Show them</button></div>`;
}
