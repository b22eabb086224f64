// The deleted pods of a workload or a namespace, and their last log lines.
import { html, useMemo, useState } from "../core/html.js";
import { MONITORING, Polled } from "../core/monitoring.js";
import { useSource } from "../core/source.js";
import { Waiting } from "../show/basics.js";
import { Log } from "../show/log.js";
import { Age } from "../show/time.js";

const REFRESH_MS = 5000;
const PODS_MAX = 200;

/** @param {{kind: any, object: any}} props the object itself may be gone */
export function DeletedPods({ kind, object: { metadata } }) {
  const isNamespace = kind.kind === "Namespace";
  const root = `${MONITORING}/deleted-pods/${encodeURIComponent(isNamespace ? metadata.name : metadata.namespace)}`;
  const owner = isNamespace ? "" : `${kind.kind}/${metadata.name}`;
  const path =
    kind.kind === "Pod"
      ? `${root}/${encodeURIComponent(metadata.name)}`
      : `${root}?${new URLSearchParams({ owner, limit: `${PODS_MAX}` })}`;
  const source = useSource(useMemo(() => new Polled(path, REFRESH_MS), [path]));
  const pods = source.value?.items ?? [];
  return html`<${Waiting} source=${source}>${
    pods.length
      ? html`<${Choice} root=${root} pods=${pods} />`
      : html`<p class="soft">No pod with a log was deleted within the last day.</p>`
  }<//>`;
}

/** @param {{root: string, pods: any[]}} props */
function Choice({ root, pods }) {
  const [uid, setUid] = useState((pods.find(({ failure }) => failure) ?? pods[0]).uid);
  const [position, setPosition] = useState(0);
  const pod = pods.find((other) => other.uid === uid) ?? pods[0];
  const run = pod.containers[position] ?? pod.containers[0];
  const query = new URLSearchParams({
    uid: pod.uid,
    container: run.name,
    restartCount: run.restart_count,
  });
  const path = `${root}/${encodeURIComponent(pod.name)}/log?${query}`;
  const choosePod = (event) => {
    setUid(event.target.value);
    setPosition(0);
  };
  return html`
    <div class="filters deleted">
      <label>Pod <select value=${pod.uid} onChange=${choosePod}>${pods.map(
        (other) =>
          html`<option key=${other.uid} value=${other.uid}>${other.name}${other.failure && " (failed)"}</option>`,
      )}</select></label>
      <label>Container <select value=${position} onChange=${(event) => setPosition(Number(event.target.value))}>
        ${pod.containers.map(
          ({ name, restart_count: restarts, exit_code: code }, index) =>
            html`<option key=${index} value=${index}>${name}, run ${restarts + 1}, exit code ${code}</option>`,
        )}</select></label>
    </div>
    <p>Removed from the node ${pod.node} <${Age} of=${pod.deleted} /> ago${pod.failure ? `: ${pod.failure}` : "."}</p>
    <${Log} key=${path} path=${path} name=${run.name} />`;
}
