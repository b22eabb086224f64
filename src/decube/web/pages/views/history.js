// The timeline of an object, or of all objects in a namespace, and reverts to its revisions.
import { callExactly } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";
import { pathOf } from "../core/kubernetes.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { to, toObject } from "../core/router.js";
import { withWriteOptions } from "../core/writes.js";
import { toYaml } from "../core/yaml.js";
import { Problem, State } from "../show/basics.js";
import { Confirm } from "../show/dialog.js";
import { Diff, escaped } from "../show/diff.js";
import { Age } from "../show/time.js";

const ENTRIES_AT_ONCE = 20;
/** A page of status updates has no entries. After this many, the user decides whether to go on. */
const PAGES_AT_ONCE = 30;
const TYPES = {
  Created: ["created", "good"],
  Updated: ["changed", "busy"],
  StatusUpdated: ["status", "plain"],
  Terminating: ["marked for deletion", "bad"],
  Deleted: ["deleted", "bad"],
  Oldest: ["oldest retained state", "plain"],
};
const OPERATIONS = { add: "added", replace: "changed", remove: "removed" };
const WHOLE_OBJECTS = ["Created", "Deleted", "Oldest"];

/** @typedef {import("../core/writes.js").Resource} Resource */

/** @param {Resource} kind @param {{namespace?: string, name: string}} metadata */
function historyPathOf(kind, { namespace, name }) {
  return pathOf(kind, namespace, name).replace("/", "/decube/v1/history/");
}

/** @param {{apiVersion: string, resource: string}} entry @returns {Resource} */
function resourceOf({ apiVersion, resource }) {
  const [version, group = ""] = apiVersion.split("/").reverse();
  return { group, version, resource };
}

/** @param {{kind: Resource, object: any}} props `object` needs only its name and namespace */
export function History({ kind, object }) {
  const isNamespace = kind.resource === "namespaces" && !kind.group;
  const [filter, setFilter] = useState({ status: false, dependents: false });
  const [reverted, setReverted] = useState(/** @type {any} */ (null));
  const [outcome, setOutcome] = useState("");
  const path = `${historyPathOf(kind, object.metadata)}?status=${filter.status}&dependents=${filter.dependents}`;
  const { timeline, failure, isLoading, reload, loadMore } = useTimeline(path, object.metadata);
  const option = (name, label) => html`<label><input type="checkbox" checked=${filter[name]}
    onChange=${() => setFilter({ ...filter, [name]: !filter[name] })} />${label}</label>`;
  const onReverted = (message) => {
    setOutcome(message);
    reload();
  };
  return html`<div class="history">
    <div class="filters">${option("status", "Status changes")}
      ${isNamespace && option("dependents", "Pods and other dependents")}
      <button onClick=${reload}>Refresh</button></div>
    <div role="status">${outcome && html`<p class="note success">${outcome}</p>`}</div>
    <ol>${timeline?.items.map(
      (
        entry,
      ) => html`<${Entry} key=${`${entry.revision}/${entry.apiVersion}/${entry.kind}/${entry.name}`}
        entry=${entry} hasSubject=${isNamespace} onRevert=${() => setReverted(entry)} />`,
    )}</ol>
    ${failure && html`<${Problem} failure=${failure} />`}
    ${isLoading && !timeline && html`<p class="soft loading">Loading…</p>`}
    ${timeline?.continue && html`<button aria-busy=${isLoading} onClick=${loadMore}>Show earlier changes</button>`}
    ${timeline && html`<${Extent} timeline=${timeline} />`}
    ${reverted && html`<${Revert} entry=${reverted} onDone=${onReverted} onClose=${() => setReverted(null)} />`}
  </div>`;
}

/** Load a timeline, and again when the object's configuration changes. @param {string} path @param {any} metadata */
function useTimeline(path, { uid, generation, resourceVersion }) {
  const [state, setState] = useState(/** @type {any} */ ({ isLoading: true }));
  // `after` is the timeline that the request continues.
  const [request, setRequest] = useState(/** @type {{after?: any}} */ ({}));
  const isContinued = request.after?.path === path;
  useEffect(() => {
    const aborter = new AbortController();
    setState(({ timeline }) => ({ timeline, isLoading: true }));
    readEntries(path, isContinued ? request.after : { items: [] }, aborter.signal).then(
      (timeline) => aborter.signal.aborted || setState({ timeline }),
      (failure) => aborter.signal.aborted || setState(({ timeline }) => ({ timeline, failure })),
    );
    return () => aborter.abort();
    // A reload would drop the earlier changes that the user has asked for.
  }, [path, request, uid, isContinued || (generation ?? resourceVersion)]);
  return {
    ...state,
    reload: () => setRequest({}),
    loadMore: () => setRequest({ after: state.timeline }),
  };
}

/** @param {string} path @param {any} known the entries so far @param {AbortSignal} signal */
async function readEntries(path, known, signal) {
  let timeline = known;
  for (let pages = 0; pages < PAGES_AT_ONCE; pages += 1) {
    const limit = known.items.length + ENTRIES_AT_ONCE - timeline.items.length;
    const page = await callExactly(`${path}&limit=${limit}&continue=${timeline.continue ?? ""}`, {
      signal,
    });
    timeline = { ...page, path, items: [...timeline.items, ...page.items] };
    if (!page.continue || page.items.length >= limit) break;
  }
  return timeline;
}

/** @param {{run: any}} props the run of a job that has made a change */
function ActingRun({ run }) {
  const address = run.workflow
    ? to(["runs", run.workflow], { step: run.step })
    : to(["runs", run.id]);
  const approvers = run.approvers ? `, approved by ${run.approvers.join(", ")}` : "";
  return html`<span>in <a href=${address}>run ${run.workflow ?? run.id} of ${escaped(run.job)}</a>${escaped(`, requested by ${run.requester}${approvers}`)}</span>`;
}

/** @param {{entry: any, hasSubject: boolean, onRevert: () => void}} props */
function Entry({ entry, hasSubject, onRevert }) {
  const [label, tone] = TYPES[entry.type] ?? [entry.type, "plain"];
  const address = toObject(resourceOf(entry), entry);
  const [isOpen, setIsOpen] = useState(false);
  const changes = html`<${Changes} of=${entry} />`;
  return html`<li>
    <header><${State} tone=${tone}>${label}<//>
      ${hasSubject && html`<a href=${address}>${entry.kind} ${escaped(entry.name)}</a>`}
      <span><${Time} entry=${entry} /></span>
      ${entry.manager ? html`<span>by <b>${escaped(entry.manager)}</b></span>` : html`<span class="soft">manager unknown</span>`}
      ${entry.run && html`<${ActingRun} run=${entry.run} />`}
      <span class="soft">revision ${entry.revision}</span>
      ${["Updated", "Deleted"].includes(entry.type) && html`<${RevertButton} entry=${entry} onClick=${onRevert} />`}
    </header>
    ${entry.error && html`<p class="bad">${entry.error}</p>`}
    ${
      WHOLE_OBJECTS.includes(entry.type)
        ? html`<details onToggle=${(event) => setIsOpen(event.target.open)}>
            <summary>Fields</summary>${isOpen && changes}</details>`
        : changes
    }</li>`;
}

/** @param {{entry: any}} props */
function Time({ entry: { time, notBefore, notAfter } }) {
  if (time) return html`<${Age} of=${time} /> ago`;
  if (!notAfter) return "time unknown";
  if (!notBefore) return html`more than <${Age} of=${notAfter} /> ago`;
  return html`<${Age} of=${notAfter} /> to <${Age} of=${notBefore} /> ago`;
}

/** @param {{of: {changes: any[], omittedChanges?: number}}} props */
function Changes({ of: { changes, omittedChanges } }) {
  return html`${changes.map(
    (change) => html`<div key=${change.path} class="change"><code>${escaped(change.path)}</code>
      ${
        change.isHidden
          ? html` <span class="soft">${OPERATIONS[change.operation]} (value hidden)</span>`
          : html`<${Diff} ...${textsOf(change)} />`
      }</div>`,
  )}${omittedChanges && html`<p class="soft">And ${omittedChanges} more fields.</p>`}`;
}

/** Return both values as texts: strings as they are, all else as YAML. @param {any} change */
function textsOf({ before, after }) {
  const isText = [before, after].every((value) => value === undefined || typeof value === "string");
  const text = (value) => {
    if (value === undefined) return "";
    return isText && value ? value : toYaml(value).trimStart();
  };
  return { before: text(before), after: text(after) };
}

/** @param {{entry: any, onClick: () => void}} props */
function RevertButton({ entry, onClick }) {
  const isDeleted = entry.type === "Deleted";
  const metadata = isDeleted ? { namespace: entry.namespace } : entry;
  const access = accessTo(isDeleted ? "create" : "update", resourceOf(entry), { metadata });
  if (!useAllowed(access)) return null;
  return html`<button onClick=${onClick}>${isDeleted ? "Restore" : "Revert to before this"}</button>`;
}

/**
 * Shows the difference from a dry run, and writes it unless the object has changed since.
 * @param {{entry: any, onDone: (message: string) => void, onClose: () => void}} props
 */
function Revert({ entry, onDone, onClose }) {
  const [{ preview, failure }, setDryRun] = useState(/** @type {any} */ ({}));
  const revision = entry.previousRevision;
  const subject = `${entry.kind} ${escaped(entry.name)}`;
  const send = (isDryRun, resourceVersion = "") =>
    callExactly(withWriteOptions(historyPathOf(resourceOf(entry), entry), isDryRun), {
      method: "POST",
      body: { revision, resourceVersion },
    });
  const dryRun = () =>
    send(true).then(
      (preview) => setDryRun({ preview }),
      (failure) => setDryRun({ failure }),
    );
  useEffect(() => void dryRun(), []);
  const revert = async () => {
    try {
      await send(false, preview.resourceVersion);
    } catch (error) {
      if (/** @type {any} */ (error).status === 409) await dryRun();
      throw error;
    }
    onDone(`${subject} is as it was in revision ${revision}.`);
  };
  const action = (preview?.isCreated ?? entry.type === "Deleted") ? "Restore" : "Revert";
  return html`<${Confirm} title="${action} ${subject}?" action=${action} isWide isDestructive
    isDisabled=${!preview?.changes.length} onConfirm=${revert} onClose=${onClose}>
    ${failure && html`<${Problem} failure=${failure} />`}
    ${!preview && !failure && html`<p class="soft loading">Checking…</p>`}
    ${preview?.changes.length === 0 && html`<p>It is already as in revision ${revision}.</p>`}
    ${
      preview?.changes.length > 0 &&
      html`<p>Going back to revision ${revision} also undoes all later changes. This will be written:</p>
        <div tabindex="0" role="group" aria-label="Changes"><${Changes} of=${preview} /></div>`
    }<//>`;
}

/** Says what a timeline does not show. @param {{timeline: any}} props */
function Extent({ timeline }) {
  const { compactedRevision, completeSince, forbiddenResources } = timeline;
  return html`
    ${forbiddenResources && html`<p class="soft">Not shown: ${forbiddenResources.length} resources that you may not watch.</p>`}
    ${
      !timeline.continue &&
      html`<p class="soft">
        ${compactedRevision && `Changes up to revision ${compactedRevision} were compacted. `}
        ${completeSince && html`The last <${Age} of=${completeSince} /> are complete. `}
        The setting <code>etcd.auto_compaction_retention</code> says how long history is kept: by default one to two hours.</p>`
    }`;
}
