// One object: its state, related objects, its events, and its YAML.
import { request } from "../core/api.js";
import { html, useEffect, useMemo, useState } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { pathOf, WatchedObject } from "../core/kubernetes.js";
import { setQuery, to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { toYaml } from "../core/yaml.js";
import { Heading, Problem, Waiting } from "../show/basics.js";
import { History } from "./history.js";
import { plural } from "./objects.js";
import { PodLog } from "./pod_log.js";
import { Summary } from "./summary.js";
import { Terminal } from "./terminal.js";

/** @param {{path: string[], query: URLSearchParams}} props */
export function ObjectPage({ path: [group, resource, place, name], query }) {
  useSource(kinds);
  const kind = kinds.find(resource, group === "core" ? "" : group);
  if (!kind || !name) {
    return html`<${Heading} title=${name ?? resource} /><${Waiting} source=${kinds}>
      <div class="note">There is no such object.</div><//>`;
  }
  return html`<${Known} key=${[group, resource, place, name].join("/")} kind=${kind}
    namespace=${place === "-" ? "" : place} name=${name} tab=${query.get("tab") ?? ""} />`;
}

/** @typedef {import("../core/kubernetes.js").Kind} Kind */

const TABS = { "": "Summary", yaml: "YAML", history: "History", log: "Log", terminal: "Terminal" };

/** @param {{kind: Kind, namespace: string, name: string, tab: string}} props */
function Known({ kind, namespace, name, tab }) {
  // The values of a Secret are read, and the audit log says so, only when a user asks for them.
  const [isWhole, setIsWhole] = useState(kind.group !== "" || kind.resource !== "secrets");
  const source = useSource(
    useMemo(() => new WatchedObject(kind, namespace, name, isWhole), [isWhole]),
  );
  const { object } = source;
  const isPod = kind.resource === "pods" && !kind.group;
  const place = ["kubernetes", kind.group || "core"];
  const tabs = ["", "yaml", "history", ...(isPod ? ["log", "terminal"] : [])];
  return html`
    <nav class="path"><a href=${to([...place, kind.resource], { namespace })}>${plural(kind)}</a>
      ${namespace && html` in ${namespace}`}</nav>
    <${Heading} title=${name} />
    <${Waiting} source=${source}>
      <div class="tabs" role="tablist">${tabs.map(
        (tabName) => html`
        <button key=${tabName} role="tab" aria-selected=${tabName === tab}
          onClick=${() => setQuery({ tab: tabName })}>${TABS[tabName]}</button>`,
      )}</div>
      ${!object && html`<div class="note">It was deleted.</div>`}
      ${object && tab === "" && html`<${Summary} kind=${kind} object=${object} />`}
      ${object && tab === "yaml" && isWhole && html`<${Yaml} kind=${kind} object=${object} />`}
      ${
        object &&
        tab === "yaml" &&
        !isWhole &&
        html`<div class="note">
          <p>This object has secret values. The audit log notes who reads them.</p>
          <button onClick=${() => setIsWhole(true)}>Show them</button></div>`
      }
      ${tab === "history" && html`<${History} kind=${kind} object=${object ?? { metadata: { namespace, name } }} />`}
      ${object && tab === "log" && html`<${PodLog} pod=${object} />`}
      ${object && tab === "terminal" && html`<${Terminal} pod=${object} />`}
    <//>`;
}

/** Order the top-level fields, the most useful first. @param {any} object */
function inUsualOrder({ apiVersion, kind, metadata, spec, status, ...rest }) {
  const { name, namespace, labels, annotations, managedFields, ...others } = metadata;
  const first = { name, namespace, labels, annotations };
  return { apiVersion, kind, metadata: { ...first, ...others }, spec, ...rest, status };
}

/** @param {{kind: Kind, object: any}} props */
function Yaml({ kind, object }) {
  const current = toYaml(inUsualOrder(object)).trimStart();
  const [text, setText] = useState(current);
  const [edited, setEdited] = useState(false);
  const [result, setResult] = useState(/** @type {any} */ (null));
  useEffect(() => {
    if (!edited) setText(current);
  }, [current, edited]);
  const save = async () => {
    try {
      const path = pathOf(kind, object.metadata.namespace, object.metadata.name);
      await request(path, { method: "PUT", body: text, type: "application/yaml" });
      setEdited(false);
      setResult(null);
    } catch (error) {
      setResult(error);
    }
  };
  return html`
    <textarea class="code" spellcheck="false" aria-label="YAML" value=${text} rows="30"
      onInput=${(event) => {
        setText(event.target.value);
        setEdited(true);
      }}></textarea>
    ${result && html`<${Problem} failure=${result} />`}
    <p><button class="primary" disabled=${!edited} onClick=${save}>Save</button>
      ${" "}<button disabled=${!edited} onClick=${() => {
        setEdited(false);
        setResult(null);
      }}>Discard</button></p>`;
}
