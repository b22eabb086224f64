// The start page: the server's health, and the problems that need attention.
import { grants } from "../core/grants.js";
import { html } from "../core/html.js";
import { NODES, PODS, table } from "../core/kubernetes.js";
import { list, replication, scopedList } from "../core/lists.js";
import { useAllowed } from "../core/permissions.js";
import { plainPods } from "../core/plain_pods.js";
import { to, toKind, toObject } from "../core/router.js";
import { has, server } from "../core/server.js";
import { token } from "../core/session.js";
import { useSource } from "../core/source.js";
import {
  count,
  DescriptionList,
  Heading,
  State,
  signInAddress,
  size,
  Waiting,
} from "../show/basics.js";
import { Chart } from "../show/chart.js";
import { Age } from "../show/time.js";
import { Attention } from "./attention.js";
import { Health, membersOf, nameOf } from "./clusters.js";
import { stateOf } from "./jobs/facts.js";

/** The lines of a list in a card. */
const LINES_MAX = 4;
/** Pods that succeeded or failed. Their rows do not say so: "Error" can also be a pod that starts again. */
const FINISHED = "status.phase!=Pending,status.phase!=Running,status.phase!=Unknown";

export function Overview() {
  const { state, failure } = useSource(server);
  const own = useSource(grants());
  // After a failure, the card says what is wrong.
  const hasRuns = has("jobs") && Boolean(own.value ? seesRuns(own.value) : own.failure);
  if (failure?.status === 403 && token()) {
    return html`<${Heading} title="Overview" /><${Attention} />
      ${hasRuns && html`<div class="cards"><${Runs} /></div>`}
      <p class="soft">Your roles do not include the state of the server (get nodeinfo.decube).</p>`;
  }
  return html`
    <${Heading} title="Overview">${state && html`<${Server} state=${state} />`}<//>
    ${(token() || (state && !failure?.needsSignIn)) && html`<${Attention} />`}
    <${Waiting} source=${server}>
      ${
        state &&
        html`<div class="cards">
          ${has("kubernetes") ? html`<${KubernetesCards} key=${token()} />` : html`<${OtherPods} />`}
          ${hasRuns && html`<${Runs} />`}
          <${Store} state=${state} />
          ${state.node.role !== "none" && html`<${Peers} />`}
          <${Clusters} />
        </div>
        <${Activity} />`
      }
    <//>`;
}

/** @param {any} own the user's grants */
function seesRuns(own) {
  return own.isAdmittedToJobs && own.mayRead("runs", true);
}

/** The pods and nodes of the whole cluster, which a member of a team may not list. */
function KubernetesCards() {
  const seesPods = useAllowed({ verb: "list", group: "", resource: "pods" });
  const seesNodes = useAllowed({ verb: "list", group: "", resource: "nodes" });
  // Without a session, the cards ask for a sign-in.
  if (!token()) return html`<${Pods} /><${Nodes} />`;
  return html`${seesPods && html`<${Pods} />`}${seesPods && seesNodes && html`<${Nodes} />`}`;
}

/** @param {{title: string, href?: string, source?: any, children?: any}} props */
function Card({ title, href, source, children }) {
  const content = source?.failure?.needsSignIn
    ? html`<p class="soft"><a href=${signInAddress()}>Sign in</a> to see this.</p>`
    : source
      ? html`<${Waiting} source=${source}>${children}<//>`
      : children;
  return html`<section class="card">
    <h2>${href ? html`<a href=${href}>${title}</a>` : title}</h2>${content}</section>`;
}

/** Which server this is, and its role. @param {{state: any}} props */
function Server({ state: { node } }) {
  const role = node.role === "none" ? (node.is_leader ? "leader" : "follower") : node.role;
  return html`<span class="soft">${node.node_id}, ${role}, version ${node.version}
    ${node.lag_seconds > 0 && `, ${node.lag_seconds.toFixed(1)} s after its primary`}
    ${!node.is_leader && node.leader_addr && `, leader: ${node.leader_addr}`}</span>`;
}

/** @param {{state: any}} props */
function Store({ state }) {
  const snapshots = useSource(list("snapshots"));
  const [last] = snapshots.items.filter((candidate) => candidate.status === "completed");
  const { store, quota_bytes: quota } = state;
  const none = snapshots.isLoaded ? "none yet" : "";
  const snapshot = last ? html`<${Age} of=${last.created_at} /> ago` : none;
  if (!("revision" in store)) {
    return html`<${Card} title="Store" href=${to(["keys"])}>
      <${DescriptionList} entries=${[["Data", "in an etcd cluster"], ["Last snapshot", snapshot]]} /><//>`;
  }
  const share = quota ? store.db_size_bytes / quota : 0;
  return html`<${Card} title="Store" href=${to(["keys"])}>
    <p class="figure">${size(store.db_size_bytes)}
      ${quota > 0 && html` <small>of ${size(quota)}</small>`}</p>
    ${
      quota > 0 &&
      html`<meter min="0" max="1" low="0.7" high="0.9" optimum="0" value=${share}
      aria-label="Used part of the quota"></meter>`
    }
    <${DescriptionList} entries=${[
      ["Keys", count(store.keys)],
      ["Revision", count(store.revision)],
      ["Last snapshot", snapshot],
    ]} />
  <//>`;
}

function Peers() {
  const source = useSource(replication());
  const [found] = source.items;
  return html`<${Card} title="Standbys" href=${to(["standbys"])} source=${source}>
    <ul class="list">${found?.peers.map(
      (peer) => html`<li key=${peer.address}>${peer.node_id || peer.address}
        <${State} tone=${peer.connected ? "good" : "bad"}>
          ${peer.connected ? `${peer.lag_seconds.toFixed(1)} s late` : "not connected"}<//></li>`,
    )}</ul><//>`;
}

function Clusters() {
  const source = useSource(list("clusters"));
  if (!source.items.length) return null;
  return html`<${Card} title="etcd clusters" href=${to(["clusters"])} source=${source}>
    <ul class="list">${source.items.map(
      (cluster) =>
        html`<li key=${nameOf(cluster)}><strong>${nameOf(cluster)}</strong>
        <${Health} cluster=${cluster} />
        <span class="soft">${cluster.status ? summaryOf(cluster.status) : cluster.problem}</span></li>`,
    )}</ul><//>`;
}

/** @param {any} status of an etcd cluster */
function summaryOf(status) {
  const members = membersOf(status);
  const healthy = members.filter((machine) => machine.healthy).length;
  return `${healthy} of ${members.length} members healthy${status.leader && `, leader ${status.leader}`}`;
}

function Activity() {
  const { samples } = useSource(server);
  const rate = (value) => `${value < 10 ? value.toFixed(1) : Math.round(value)}/s`;
  return html`<${Card} title="Activity">
    ${
      samples.length > 1 &&
      html`<${Chart} title="Activity" times=${samples.map((sample) => sample.at)} format=${rate} lines=${[
        { name: "writes", colour: "--link", values: samples.map((sample) => sample.writes) },
        {
          name: "REST requests",
          colour: "--second",
          values: samples.map((sample) => sample.requests),
        },
      ]} />`
    }
  <//>`;
}

/** How many there are in each state, the most common first. @param {{states: string[]}} props */
function States({ states }) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const state of states) counts.set(state, (counts.get(state) ?? 0) + 1);
  const all = [...counts].sort(([, a], [, b]) => b - a).slice(0, LINES_MAX);
  return html`<ul class="list">${all.map(
    ([state, number]) => html`<li key=${state}>${count(number)} <${State}>${state}<//></li>`,
  )}</ul>`;
}

function Pods() {
  const pods = useSource(table(PODS));
  const index = pods.columns.findIndex((column) => column.name === "Status");
  return html`<${Card} title="Pods" href=${toKind(PODS)} source=${pods}>
    <p class="figure">${count(pods.list.length)}</p>
    <${States} states=${pods.list.map((row) => String(row.cells[index]))} /><//>`;
}

/** Pods of a server without the Kubernetes API. */
function OtherPods() {
  const source = useSource(plainPods());
  const pods = source.list;
  return html`<${Card} title="Pods" href=${to(["pods"])} source=${source}>
    <p class="figure">${count(pods.length)}</p>
    <${States} states=${pods.map((pod) => pod.status)} /><//>`;
}

function Nodes() {
  const nodes = useSource(table(NODES));
  const pods = useSource(table(PODS));
  const finished = useSource(table(PODS, "", "", FINISHED));
  const isCounted = pods.isLoaded && finished.isLoaded;
  const index = pods.columns.findIndex((column) => column.name === "Node");
  /** @type {Map<string, number>} */
  const used = new Map();
  for (const { cells, metadata } of pods.list) {
    if (finished.rows.has(metadata.uid)) continue;
    used.set(cells[index], (used.get(cells[index]) ?? 0) + 1);
  }
  const all = nodes.list.map(({ metadata: { name }, ...row }) => ({
    name,
    status: nodes.cell(/** @type {any} */ (row), "Status"),
    pods: used.get(name) ?? 0,
  }));
  const isReady = ({ status }) => /^Ready/.test(status);
  const ready = all.filter(isReady).length;
  // Nodes that need attention first, then the busiest.
  all.sort((a, b) => Number(isReady(a)) - Number(isReady(b)) || b.pods - a.pods);
  return html`<${Card} title="Nodes" href=${toKind(NODES)} source=${nodes}>
    <p class="figure">${count(ready)} <small class=${ready < all.length ? "bad" : ""}>
      of ${count(all.length)} ready</small></p>
    <ul class="list">${all.slice(0, LINES_MAX).map(
      (node) => html`<li key=${node.name}><a href=${toObject(NODES, node)}>${node.name}</a>
        ${!isReady(node) && html`<${State}>${node.status}<//>`}
        ${isCounted && html`<span class="soft">${count(node.pods)} ${node.pods === 1 ? "pod" : "pods"}</span>`}</li>`,
    )}</ul><//>`;
}

function Runs() {
  const runs = useSource(scopedList("runs", { limit: `${LINES_MAX - 1}` }));
  const { items, isLoaded, isCut } = useSource(scopedList("runs", { state: "RUNNING" }));
  if (runs.isDenied) return null;
  const awaiting = items.filter((run) => run.awaiting_approval?.length).length;
  const running = isLoaded ? `${count(items.length)}${isCut ? "+" : ""}` : "…";
  return html`<${Card} title="Job runs" href=${to(["runs"])} source=${runs}>
    <p class="figure">${running} <small>running</small></p>
    ${awaiting > 0 && html`<a href=${to(["runs"], { state: "AWAITING_APPROVAL" })}>${count(awaiting)} awaiting approval</a>`}
    <ul class="list">${runs.items.map(
      (run) => html`<li key=${run.id}><a href=${to(["runs", run.id])}>${run.job}</a>
        <${State}>${stateOf(run)}<//><span class="soft"><${Age} of=${run.created_at} /> ago</span></li>`,
    )}</ul><//>`;
}
