// The role of this server in replication, and its peers.
import { html } from "../core/html.js";
import { replication } from "../core/lists.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, State, Waiting } from "../show/basics.js";

export function Standbys() {
  const source = useSource(replication());
  const [found] = source.items;
  return html`<${Heading} title="Standbys" /><${Waiting} source=${source}>
    ${found?.role === "none" && html`<div class="note">This server has no standbys.</div>`}
    ${
      found &&
      found.role !== "none" &&
      html`
      <${DescriptionList} entries=${[
        ["Role", html`<${State} tone="plain">${found.role}<//>`],
        ["Term", found.term],
        ["Revision", found.revision],
        ["After its primary", found.role === "standby" && `${found.lag_seconds.toFixed(1)} s`],
        ["Missing", found.missing],
        ["Conflict", found.conflict],
      ].filter(([, value]) => value)} />
      <ul class="list">${found.peers.map(
        (peer) => html`<li key=${peer.address}>
        <strong>${peer.node_id || peer.address}</strong>
        <${State} tone=${peer.connected ? "good" : "bad"}>${peer.connected ? "" : "not "}connected<//>
        <span class="soft">${peer.role}, revision ${peer.revision}
          ${peer.role === "standby" && `, ${peer.lag_seconds.toFixed(1)} s after its primary`}</span> ${peer.error}</li>`,
      )}</ul>`
    }<//>`;
}
