// The etcd clusters that DeCube manages: their members, and whether they accept writes.
import { html } from "../core/html.js";
import { list } from "../core/lists.js";
import { useSource } from "../core/source.js";
import { count, DescriptionList, Heading, State, sentence, size, Waiting } from "../show/basics.js";
import { Age } from "../show/time.js";

/** @typedef {{manager: string, status: any, problem?: string}} Cluster */

/** The members of a cluster, for a title. @param {Cluster} cluster */
export function nameOf({ manager, status }) {
  return (
    status?.machines.map((machine) => machine.name).join(", ") || manager || "this server's cluster"
  );
}

/** The machines that should run etcd: a spare does not. @param {any} status */
export function membersOf(status) {
  return status.machines.filter((machine) => machine.role !== "spare");
}

/** Whether a cluster accepts writes. @param {{cluster: Cluster}} props */
export function Health({ cluster }) {
  if (!cluster.status) return html`<${State}>unknown<//>`;
  if (!cluster.status.healthy) return html`<${State} tone="bad">accepts no writes<//>`;
  return html`<${State} tone=${troubleOf(cluster) ? "busy" : "good"}>accepts writes<//>`;
}

/** Why a cluster needs attention, "" if it does not. @param {Cluster} cluster */
function troubleOf({ status, problem }) {
  if (!status) return problem ?? "";
  if (!status.healthy) return status.reason;
  const silent = membersOf(status).filter((machine) => !machine.healthy);
  if (silent.length)
    return `${silent[0].reason} (${silent.map((machine) => machine.name).join(", ")})`;
  return status.backup_problem && `backups fail: ${status.backup_problem}`;
}

export function Clusters() {
  const source = useSource(list("clusters"));
  return html`<${Heading} title="etcd clusters" />
    <${Waiting} source=${source}>
      ${source.items.map((cluster) => html`<${Cluster} key=${nameOf(cluster)} cluster=${cluster} />`)}
      ${!source.items.length && html`<${None} />`}
    <//>`;
}

function None() {
  return html`<div class="note">
    <p>This server manages no etcd cluster: its store is in its own data directory.</p>
    <p class="soft">To see the clusters of <code>decube cluster run</code>, set
      ${" "}<code>api.rest.cluster_managers</code>.</p></div>`;
}

/** @param {{cluster: Cluster}} props */
function Cluster({ cluster }) {
  const { status } = cluster;
  return html`<section class="card apart">
    <h2>${nameOf(cluster)}</h2>
    <p><${Health} cluster=${cluster} /> ${sentence(troubleOf(cluster))}</p>
    ${status && html`<${Members} status=${status} />`}
  </section>`;
}

/** @param {{status: any}} props */
function Members({ status }) {
  return html`
    <${DescriptionList} entries=${[
      ["Leader", status.leader],
      [
        "Failures it survives",
        html`<span class=${status.tolerates ? "" : "bad"}>${status.tolerates}</span>`,
      ],
      ["Last backup", status.last_backup && html`<${Age} of=${status.last_backup} /> ago`],
      ["Automatic changes", status.paused && `paused by ${status.paused}`],
      ["Waits", status.waits_for],
    ]} />
    <div class="plain"><table>
      <thead><tr>${["Member", "Role", "Version", "Revision", "Data", "State"].map(
        (name) => html`<th key=${name} scope="col">${name}</th>`,
      )}</tr></thead>
      <tbody>${status.machines.map(
        (machine) => html`<tr key=${machine.name}>
        <td>${machine.name}</td><td>${machine.role}</td>
        <td>${machine.version}</td>
        <td>${machine.revision ? count(machine.revision) : "–"}${machine.lag > 0 && ` (${count(machine.lag)} to apply)`}</td>
        <td>${machine.db_size_bytes ? size(machine.db_size_bytes) : "–"}</td>
        <td>${machine.role !== "spare" && html`<${State}>${machine.healthy ? "healthy" : "unhealthy"}<//>`}
          ${" "}${machine.reason} ${machine.alarms.map((alarm) => html` <${State} key=${alarm} tone="bad">${alarm}<//>`)}</td></tr>`,
      )}</tbody></table></div>`;
}
