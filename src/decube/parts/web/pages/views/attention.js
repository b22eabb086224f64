// Problems that need attention: pods, nodes, peers, etcd clusters, schedules and runs, each with the reason.
import { html, useMemo } from "../core/html.js";
import { NODES, PODS, table } from "../core/kubernetes.js";
import { list, replication } from "../core/lists.js";
import { to } from "../core/router.js";
import { has, server, troubleOf as serverTroubleOf } from "../core/server.js";
import { useSource } from "../core/source.js";
import { count, State, sentence } from "../show/basics.js";
import { Reason } from "../show/reason.js";
import { Age, useNow } from "../show/time.js";
import { troubleOf as clusterTroubleOf, nameOf } from "./clusters.js";
import { problemsOf, reasonsOf, reasonsOfNode } from "./pod_health.js";
import { isOwned, useBetween } from "./related.js";

const STEP_MS = 10_000;
const DAY_MS = 86_400_000;
const SHOWN_MAX = 8;
const PODS_PATH = ["kubernetes", "core", "pods"];
const NODES_PATH = ["kubernetes", "core", "nodes"];

/**
 * @typedef {object} Problem
 * @property {string} id
 * @property {string} kind
 * @property {string} name
 * @property {string} href
 * @property {string} state
 * @property {any} why
 * @property {string} [tone]
 */

/**
 * Pods with the same owner and trouble are one problem.
 * @param {{row: any, trouble: string}[]} troubles
 * @returns {Problem[]}
 */
function podProblems(troubles) {
  /** @type {Map<string, {row: any, trouble: string}[]>} */
  const groups = new Map();
  for (const entry of troubles) {
    const { metadata } = entry.row;
    const id = `${metadata.ownerReferences?.[0]?.uid ?? metadata.uid} ${entry.trouble}`;
    const group = groups.get(id) ?? [];
    group.push(entry);
    groups.set(id, group);
  }
  return [...groups].map(([id, all]) => {
    const [{ row, trouble }] = all;
    const { metadata } = row;
    const more = all.length - 1;
    return {
      id,
      kind: "Pod",
      name: `${metadata.name}${more ? ` and ${count(more)} more` : ""}`,
      href: to([...PODS_PATH, metadata.namespace ?? "-", metadata.name]),
      state: trouble,
      why: html`<${Reason} kind=${PODS} row=${row} explain=${reasonsOf} />`,
    };
  });
}

/** @param {string} [namespace] */
function usePodTroubles(namespace) {
  const pods = useSource(table(PODS, namespace));
  const now = useNow(STEP_MS);
  return useMemo(() => problemsOf(pods.list, pods.columns, now), [pods.list, now]);
}

/** The number of unhealthy pods. */
export function usePodCount() {
  return usePodTroubles().length;
}

/** @returns {Problem[]} */
function useNodeProblems() {
  const nodes = useSource(table(NODES));
  return nodes.list
    .filter((row) => !/^Ready/.test(nodes.cell(row, "Status")))
    .map((row) => ({
      id: row.metadata.uid,
      kind: "Node",
      name: row.metadata.name,
      href: to([...NODES_PATH, "-", row.metadata.name]),
      state: nodes.cell(row, "Status"),
      why: html`<${Reason} kind=${NODES} row=${row} explain=${reasonsOfNode} />`,
    }));
}

/** The schedules that missed their last time, or one within a day. @returns {Problem[]} */
function useScheduleProblems() {
  const schedules = useSource(list("schedules"));
  const now = useNow(STEP_MS);
  return schedules.items
    .filter(
      ({ paused, last_time: last, last_missed_time: missed }) =>
        missed && !paused && (missed === last || now - Date.parse(missed) < DAY_MS),
    )
    .map((schedule) => ({
      id: schedule.name,
      kind: "Schedule",
      name: schedule.name,
      href: to(["schedules"]),
      state: `${count(schedule.missed_count)} missed`,
      why: html`${schedule.last_missed_reason},
      ${" "}<${Age} of=${schedule.last_missed_time} /> ago`,
    }));
}

/** @param {Problem[]} schedules Their rows stand for their missed times. @returns {Problem[]} */
function useRunProblems(schedules) {
  const isShown = (run) => !run.started_at && schedules.some(({ name }) => name === run.schedule);
  const runs = useSource(list("runs")).items.filter((run) => !isShown(run));
  const now = useNow(STEP_MS);
  return failedRuns(runs, now).map((run) => ({
    id: run.id,
    kind: "Run",
    name: run.job,
    href: to(["runs", run.id]),
    state: run.state,
    why: html`${run.reason || `exit code ${run.exit_code ?? "unknown"}`},
      ${" "}<${Age} of=${run.finished_at} /> ago`,
  }));
}

/** The runs that failed within a day. @param {any[]} runs @param {number} now */
export function failedRuns(runs, now) {
  return runs.filter(
    (run) =>
      ["FAILED", "TIMED_OUT", "LOST"].includes(run.state) &&
      now - Date.parse(run.finished_at) < DAY_MS,
  );
}

/** @returns {Problem[]} */
function useClusterProblems() {
  return useSource(list("clusters")).items.flatMap((cluster) => {
    const why = clusterTroubleOf(cluster);
    const state = cluster.status?.healthy ? "degraded" : "unhealthy";
    const href = to(["clusters"]);
    return why
      ? [
          {
            id: nameOf(cluster),
            kind: "etcd",
            name: nameOf(cluster),
            href,
            state,
            why: sentence(why),
          },
        ]
      : [];
  });
}

function OfCluster() {
  return html`<${Rows} problems=${[...useNodeProblems(), ...podProblems(usePodTroubles())]}
    more=${to(PODS_PATH, { only: "unhealthy" })} />`;
}

/** The unhealthy pods of a Deployment, with their reasons. @param {{object: any}} props */
export function AttentionOfPods({ object }) {
  const { name, namespace, uid } = object.metadata;
  const ids = [uid, ...useBetween(object).map((row) => row.metadata.uid)];
  const problems = podProblems(usePodTroubles(namespace).filter(({ row }) => isOwned(row, ids)));
  const more = to(PODS_PATH, { namespace, q: name, only: "unhealthy" });
  return (
    problems.length > 0 &&
    html`<section class="attention"><h2>Needs attention</h2>
      <ul><${Rows} problems=${problems} more=${more} /></ul></section>`
  );
}

function OfApprovals() {
  // Only an approval, a doubt or missing machines give a running workflow a reason.
  const problems = useSource(list("runs"))
    .items.filter((run) => run.is_workflow && run.state === "RUNNING" && run.reason)
    .map((run) => ({
      id: run.id,
      kind: "Run",
      name: run.job,
      href: to(["runs", run.id]),
      state: / lacks machines: /.test(run.reason) ? "waits for machines" : "needs a decision",
      tone: "busy",
      why: sentence(run.reason),
    }));
  return html`<${Rows} problems=${problems} more=${to(["runs"], { q: "approval" })} />`;
}

function OfStore() {
  return html`<${Rows} problems=${useClusterProblems()} more=${to(["clusters"])} />`;
}

function OfPeers() {
  const [{ peers = [] } = {}] = useSource(replication()).items;
  const problems = peers
    .filter((peer) => !peer.connected)
    .map((peer) => ({
      id: peer.address,
      kind: "Peer",
      name: peer.node_id || peer.address,
      href: to(["standbys"]),
      state: "not connected",
      why: sentence(peer.error),
    }));
  return html`<${Rows} problems=${problems} more=${to(["standbys"])} />`;
}

function OfJobs() {
  const schedules = useScheduleProblems();
  return html`<${Rows} problems=${schedules} more=${to(["schedules"])} />
    <${Rows} problems=${useRunProblems(schedules)} more=${to(["runs"], { q: "failed" })} />`;
}

/** @param {{problems: Problem[], more: string}} props */
function Rows({ problems, more }) {
  const left = problems.length - SHOWN_MAX;
  return html`${problems.slice(0, SHOWN_MAX).map(
    ({ id, kind, name, href, state, why, tone = "bad" }) => html`<li key=${id}>
      <span class="soft">${kind}</span><a href=${href}>${name}</a>
      <${State} tone=${tone}>${state}<//><span class="why">${why}</span></li>`,
  )}
  ${left > 0 && html`<li key="more"><span></span><a href=${more}>${count(left)} more</a></li>`}`;
}

/** Says that there is nothing to do, once everything was read. */
function Calm() {
  const sources = [
    list("clusters"),
    ...(has("kubernetes") ? [table(NODES), table(PODS)] : []),
    ...(has("jobs") ? [list("runs")] : []),
  ];
  const isKnown = sources.map(useSource).every((source) => source.isLoaded && !source.failure);
  const isWell = !useSource(server).failure && !serverTroubleOf(server.state);
  return isKnown && isWell && html`<p class="calm">Nothing needs attention.</p>`;
}

/** All problems with their reasons. */
export function Attention() {
  return html`<section class="attention"><h2>Needs attention</h2><ul>
    ${server.state.node.role !== "none" && html`<${OfPeers} />`}
    <${OfStore} />${has("kubernetes") && html`<${OfCluster} />`}${has("jobs") && html`<${OfApprovals} /><${OfJobs} />`}
  </ul><${Calm} key=${document.body.dataset.apis} /></section>`;
}
