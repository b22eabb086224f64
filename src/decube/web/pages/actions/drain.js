// The dialog of a drain: first what it would do, then the state of each pod.
import { focused, html, useEffect, useMemo, useState } from "../core/html.js";
import { Problem, State } from "../show/basics.js";
import { Confirm, Dialog, useLeaveWarning, useLoaded } from "../show/dialog.js";
import { Consequences } from "./consequences.js";
import { cordon, evictAll, readPlan } from "./eviction.js";
import { busy, counted, Progress } from "./progress.js";

/** @typedef {import("./eviction.js").Plan} Plan */
/** @typedef {import("./eviction.js").Eviction} Eviction */

const NAMES_MAX = 5;
/** The parts of a plan that need the user's consent. */
const RISKS = {
  unmanaged: (pods) => `Evict ${pods} without a controller, which nothing will replace`,
  withData: (pods) => `Delete the emptyDir data of ${pods}`,
};
/** In the order of the list: what needs attention is first. */
const TONES = {
  Failed: "bad",
  Blocked: "busy",
  Terminating: "busy",
  Pending: "plain",
  Evicted: "good",
};

/** @param {import("./progress.js").DialogProps} props */
export function DrainDialog({ object: node, onClose }) {
  const [pods, setPods] = useState(/** @type {any[] | null} */ (null));
  return pods
    ? html`<${Draining} node=${node} pods=${pods} onClose=${onClose} />`
    : html`<${DrainPlan} node=${node} onAccept=${setPods} onClose=${onClose} />`;
}

/** @param {{node: any, onAccept: (pods: any[]) => void, onClose: () => void}} props */
function DrainPlan({ node, onAccept, onClose }) {
  const first = useLoaded(() => readPlan(node));
  const [latest, setLatest] = useState(/** @type {Plan | null} */ (null));
  const plan = /** @type {Plan} */ (latest ?? first.value);
  // Consent is for the pods that the user saw: "RISK UID".
  const [consents, setConsents] = useState(/** @type {string[]} */ ([]));
  const consentsFor = (of, risk) => of[risk].map(({ metadata }) => `${risk} ${metadata.uid}`);
  const accepts = (of, risk) => consentsFor(of, risk).every((key) => consents.includes(key));
  const acceptsAll = (of) => Object.keys(RISKS).every((risk) => accepts(of, risk));
  const toggle = (risk, isOn) => {
    const others = consents.filter((key) => !key.startsWith(risk));
    setConsents(isOn ? [...others, ...consentsFor(plan, risk)] : others);
  };
  const start = async () => {
    await cordon(node, true);
    // Until the cordon, more pods could arrive.
    const final = await readPlan(node);
    setLatest(final);
    if (!acceptsAll(final)) throw new Error("the node is cordoned, but new pods need your consent");
    onAccept(final.evicted);
    return false;
  };
  const consent = ([risk, describe]) =>
    plan[risk].length > 0 &&
    html`<label key=${risk} class="note warning consent">
      <input type="checkbox" checked=${accepts(plan, risk)}
        onChange=${(event) => toggle(risk, event.target.checked)} />
      <span>${describe(counted(plan[risk].length))}: ${namesOf(plan[risk])}</span></label>`;
  return html`<${Confirm} title="Drain ${node.metadata.name}?" action="Drain" isDestructive
      isDisabled=${!plan || !acceptsAll(plan)} onConfirm=${start} onClose=${onClose}>
    ${first.failure && html`<${Problem} failure=${first.failure} />`}
    ${!plan && !first.failure && html`<p>Loading…</p>`}
    ${plan && html`<${PlanSummary} plan=${plan} />${Object.entries(RISKS).map(consent)}`}
    <${Consequences} change=${{ type: "drain", node: node.metadata.name }} />
  <//>`;
}

/** @param {{plan: Plan}} props */
function PlanSummary({ plan: { evicted, skipped } }) {
  const evicts = `evicts ${counted(evicted.length)} as disruption budgets allow: ${namesOf(evicted)}`;
  return html`<p>This cordons the node${evicted.length ? ` and ${evicts}` : ". It has no pods to evict"}.</p>
    ${
      skipped.length > 0 &&
      html`<p class="soft">Pods of DaemonSets and static pods stay: ${namesOf(skipped)}.</p>`
    }`;
}

function nameOf({ metadata }) {
  return `${metadata.namespace}/${metadata.name}`;
}

/** @param {any[]} pods */
function namesOf(pods) {
  const more = pods.length > NAMES_MAX ? ` and ${pods.length - NAMES_MAX} more` : "";
  return pods.slice(0, NAMES_MAX).map(nameOf).join(", ") + more;
}

/** @param {{node: any, pods: any[], onClose: () => void}} props */
function Draining({ node, pods, onClose }) {
  const [evictions, setEvictions] = useState(/** @type {Eviction[]} */ ([]));
  const [end, setEnd] = useState(/** @type {{failure?: Error} | null} */ (null));
  const running = useMemo(() => new AbortController(), []);
  useEffect(() => {
    evictAll(node, pods, setEvictions, running.signal).then(
      () => setEnd({}),
      (failure) => running.signal.aborted || setEnd({ failure }),
    );
    return () => running.abort();
  }, []);
  useLeaveWarning(!end);
  const stop = () => {
    running.abort();
    setEnd({ failure: new Error("you stopped the drain") });
  };
  const done = evictions.filter(({ state }) => state === "Evicted").length;
  const text = `${done} of ${counted(pods.length)} evicted`;
  const [label, status] = !end
    ? ["Draining.", busy(text, done, pods.length)]
    : end.failure
      ? ["Not drained.", { tone: "bad", text: `${text}: ${end.failure.message}` }]
      : ["Drained.", { tone: "good", text }];
  const isReady = node.status?.conditions?.some(
    (condition) => condition.type === "Ready" && condition.status === "True",
  );
  const states = Object.keys(TONES);
  const sorted = evictions.toSorted((a, b) => states.indexOf(a.state) - states.indexOf(b.state));
  return html`<${Dialog} title="Drain of ${node.metadata.name}" onClose=${onClose}>
    <p class="progress" role="status"><${Progress} label=${label} status=${status} /></p>
    ${
      !isReady &&
      done < pods.length &&
      html`<p class="note warning">The node is not ready. Its pods stay Terminating until it returns
        ${" "}or is deleted.</p>`
    }
    <ul class="content results" tabindex="0" aria-label="Pods">${sorted.map(
      ({ pod, state, message }) => html`<li key=${pod.metadata.uid}>
        <span>${nameOf(pod)}</span><${State} tone=${TONES[state]}>${state}<//>
        ${message && html`<p class="soft">${message}</p>`}</li>`,
    )}</ul>
    <p class="soft">${end ? "The node stays cordoned until you uncordon it." : "Closing this stops the drain."}</p>
    <div class="buttons"><button ref=${focused} onClick=${end ? onClose : stop}>
      ${end ? "Close" : "Stop"}</button></div>
  <//>`;
}
