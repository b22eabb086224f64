// The role of this server in replication, and its peers.
import { html } from "../core/html.js";
import { replication } from "../core/lists.js";
import { useSource } from "../core/source.js";
import { Facts, Heading, State, Waiting } from "../show/basics.js";

export function Standbys() {
  const source = useSource(replication());
  const [found] = source.items;
  return html`<${Heading} title="Standbys" /><${Waiting} source=${source}>
    ${found?.role === "none" && html`<div class="note">This server has no standbys.</div>`}
    ${
      found &&
      found.role !== "none" &&
      html`
      <${Facts} facts=${[
        ["Role", html`<${State} tone="plain">${found.role}<//>`],
        ["Term", found.term],
        ["Revision", found.revision],
        ["After its primary", found.role === "standby" && `${found.lag_seconds.toFixed(1)} s`],
        ["Missing", found.missing],
        ["Conflict", found.conflict],
      ].filter(([, value]) => value)} />
      <ul class="list">${found.peers.map(
        (one) => html`<li key=${one.address}>
        <strong>${one.node_id || one.address}</strong>
        <${State} tone=${one.connected ? "good" : "bad"}>${one.connected ? "" : "not "}connected<//>
        <span class="soft">${one.role}, revision ${one.revision},
          ${one.lag_seconds.toFixed(1)} s after its primary</span> ${one.error}</li>`,
      )}</ul>`
    }<//>`;
}
