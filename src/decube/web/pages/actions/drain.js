// The dialog of a drain: first what it would do, then the state of each pod. The leader runs it.
import { call, Failure } from "../core/api.js";
import { focused, html, useEffect, useState } from "../core/html.js";
import { Problem, State } from "../show/basics.js";
import { Confirm, Dialog, useLoaded, useTask } from "../show/dialog.js";
import { Consequences } from "./consequences.js";
import { busy, counted, Progress } from "./progress.js";

const NAMES_MAX = 5;
const RETRY_MS = 1_000;
const OUTAGE_STATUSES = [0, 429, 500, 502, 503, 504];
/** The reasons for which a pod blocks a drain until the user consents. */
const RISKS = {
  NoController: (pods) => `Evict ${pods} without a controller, which nothing will replace`,
  EmptyDir: (pods) => `Delete the emptyDir data of ${pods}`,
};
/** In the order of the list: what needs attention is first. */
const TONES = {
  Failed: "bad",
  Blocked: "busy",
  Running: "busy",
  Terminating: "busy",
  Pending: "plain",
  Finished: "good",
  Gone: "good",
};

/** @param {import("./progress.js").DialogProps} props */
export function DrainDialog({ object: node, onClose }) {
  const [drain, setDrain] = useState(/** @type {any} */ (null));
  return drain
    ? html`<${Draining} node=${node} started=${drain} onClose=${onClose} />`
    : html`<${DrainPlan} node=${node} onStart=${setDrain} onClose=${onClose} />`;
}

/** @param {any} node */
function pathOfDrains(node) {
  return `kubernetes/decube/v1/drains/${node.metadata.name}`;
}

/** @param {string} path @param {string[]} uids the pods whose losses the user has accepted */
function post(path, uids) {
  const rules = { ignore_daemonsets: true, accepted_uids: uids };
  return call(path, { method: "POST", body: { rules } });
}

/** @param {{node: any, onStart: (drain: any) => void, onClose: () => void}} props */
function DrainPlan({ node, onStart, onClose }) {
  const readPods = async () => (await post(`${pathOfDrains(node)}/preview`, [])).pods;
  const first = useLoaded(readPods);
  const [latest, setLatest] = useState(/** @type {any[] | null} */ (null));
  const pods = latest ?? first.value;
  // Consent is for the pods that the user saw: "RISK UID".
  const [consents, setConsents] = useState(/** @type {string[]} */ ([]));
  const having = (of, risk) => of.filter(({ reasons }) => reasons.includes(risk));
  const consentsFor = (of, risk) => having(of, risk).map(({ uid }) => `${risk} ${uid}`);
  const accepts = (of, risk) => consentsFor(of, risk).every((key) => consents.includes(key));
  const acceptsAll = (of) => Object.keys(RISKS).every((risk) => accepts(of, risk));
  const toggle = (risk, isOn) => {
    const others = consents.filter((key) => !key.startsWith(risk));
    setConsents(isOn ? [...others, ...consentsFor(pods, risk)] : others);
  };
  const start = async () => {
    const current = await readPods();
    setLatest(current);
    if (!acceptsAll(current)) throw new Error("new pods need your consent");
    const accepted = current.filter(({ action }) => action === "block").map(({ uid }) => uid);
    onStart(await post(pathOfDrains(node), accepted));
    return false;
  };
  const consent = ([risk, describe]) => {
    const affected = having(pods, risk);
    if (!affected.length) return null;
    return html`<label key=${risk} class="note warning consent">
      <input type="checkbox" checked=${accepts(pods, risk)}
        onChange=${(event) => toggle(risk, event.target.checked)} />
      <span>${describe(counted(affected.length))}: ${namesOf(affected)}</span></label>`;
  };
  return html`<${Confirm} title="Drain ${node.metadata.name}?" action="Drain" isDestructive
      isDisabled=${!pods || !acceptsAll(pods)} onConfirm=${start} onClose=${onClose}>
    ${first.failure && html`<${Problem} failure=${first.failure} />`}
    ${!pods && !first.failure && html`<p>Loading…</p>`}
    ${pods && html`<${PlanSummary} pods=${pods} />${Object.entries(RISKS).map(consent)}`}
    <${Consequences} change=${{ type: "drain", node: node.metadata.name }} />
  <//>`;
}

/** @param {{pods: any[]}} props */
function PlanSummary({ pods }) {
  const evicted = pods.filter(({ action }) => action !== "skip");
  const staying = pods.filter(({ reasons }) => ["DaemonSet", "Static"].includes(reasons[0]));
  const evicts = `evicts ${counted(evicted.length)} as disruption budgets allow: ${namesOf(evicted)}`;
  return html`<p>This cordons the node${evicted.length ? ` and ${evicts}` : ". It has no pods to evict"}.</p>
    ${
      staying.length > 0 &&
      html`<p class="soft">Pods of DaemonSets and static pods stay: ${namesOf(staying)}.</p>`
    }`;
}

function nameOf({ namespace, name }) {
  return `${namespace}/${name}`;
}

/** @param {any[]} pods */
function namesOf(pods) {
  const more = pods.length > NAMES_MAX ? ` and ${pods.length - NAMES_MAX} more` : "";
  return pods.slice(0, NAMES_MAX).map(nameOf).join(", ") + more;
}

function isActive({ phase }) {
  return phase === "Pending" || phase === "Running";
}

/** Return the record of a drain as it changes, and the error of the last read. */
function useDrain(path, started) {
  const [state, setState] = useState({ drain: started, failure: /** @type {any} */ (null) });
  useEffect(() => {
    const reading = new AbortController();
    const follow = async () => {
      for (let drain = started; isActive(drain);) {
        try {
          drain = await call(`${path}?wait`, { signal: reading.signal });
          setState({ drain, failure: null });
        } catch (failure) {
          if (reading.signal.aborted) return;
          setState({ drain, failure });
          if (!(failure instanceof Failure && OUTAGE_STATUSES.includes(failure.status))) return;
          await new Promise((done) => setTimeout(done, RETRY_MS));
        }
      }
    };
    void follow();
    return () => reading.abort();
  }, [path]);
  return state;
}

/** @param {{node: any, started: any, onClose: () => void}} props */
function Draining({ node, started, onClose }) {
  const path = `${pathOfDrains(node)}/${started.id}`;
  const { drain, failure } = useDrain(path, started);
  const stopping = useTask();
  const stop = () => stopping.run("Stop", () => call(`${path}/cancel`, { method: "POST" }));
  const { pods } = drain.progress;
  const done = pods.filter(({ state }) => TONES[state] === "good").length;
  const text = `${done} of ${counted(pods.length)} evicted`;
  const [label, status] = isActive(drain)
    ? ["Draining.", busy(pods.length ? text : "cordoning the node", done, pods.length)]
    : drain.phase === "Succeeded"
      ? ["Drained.", { tone: "good", text }]
      : ["Not drained.", { tone: "bad", text: `${text}: ${drain.errors.join("; ")}` }];
  const isReady = node.status?.conditions?.some(
    (condition) => condition.type === "Ready" && condition.status === "True",
  );
  const states = Object.keys(TONES);
  const sorted = pods.toSorted((a, b) => states.indexOf(a.state) - states.indexOf(b.state));
  const problem = stopping.failure ?? failure;
  return html`<${Dialog} title="Drain of ${node.metadata.name}" onClose=${onClose}>
    <p class="progress" role="status"><${Progress} label=${label} status=${status} /></p>
    ${
      !isReady &&
      done < pods.length &&
      html`<p class="note warning">The node is not ready. Its pods stay Terminating until it returns
        ${" "}or is deleted.</p>`
    }
    <ul class="content results" tabindex="0" aria-label="Pods">${sorted.map(
      (pod) => html`<li key=${pod.uid}>
        <span>${nameOf(pod)}</span><${State} tone=${TONES[pod.state]}>${pod.state}<//>
        ${pod.message && html`<p class="soft">${pod.message}</p>`}</li>`,
    )}</ul>
    ${problem && html`<${Problem} failure=${problem} />`}
    <p class="soft">${isActive(drain) ? "The drain continues when you close this." : "The node stays cordoned until you uncordon it."}</p>
    <div class="buttons">
      ${isActive(drain) && html`<button onClick=${stop} aria-busy=${stopping.isRunning}>Stop</button>`}
      <button ref=${focused} onClick=${onClose}>Close</button></div>
  <//>`;
}
