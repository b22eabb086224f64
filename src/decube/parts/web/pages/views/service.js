// The selector and the ports of a Service.
import { html } from "../core/html.js";
import { DescriptionList, Pairs } from "../show/basics.js";

const COLUMNS = ["Name", "Port", "Protocol", "Target port", "Node port"];

/** @param {{spec: any}} props */
export function Service({ spec: { type, selector, externalName, ports = [] } }) {
  return html`
    <${DescriptionList} entries=${[
      ["Type", type],
      ["External name", externalName],
      ["Selector", type !== "ExternalName" && html`<${Pairs} of=${selector} />`],
    ].filter(([, value]) => value)} />
    ${ports.length > 0 && html`<${Ports} all=${ports} />`}`;
}

/** @param {{all: any[]}} props */
function Ports({ all }) {
  // Most Services have no node ports, and those with one port need no name for it.
  const columns = COLUMNS.filter(
    (name) =>
      (name !== "Name" || all.some((entry) => entry.name)) &&
      (name !== "Node port" || all.some((entry) => entry.nodePort)),
  );
  const cells = (entry) => ({
    Name: entry.name,
    Port: entry.port,
    Protocol: entry.protocol,
    "Target port": entry.targetPort,
    "Node port": entry.nodePort,
  });
  return html`<h2>Ports</h2><div class="plain"><table>
    <thead><tr>${columns.map((name) => html`<th key=${name} scope="col">${name}</th>`)}</tr></thead>
    <tbody>${all.map(
      (entry) => html`<tr key=${`${entry.port}/${entry.protocol}`}>
        ${columns.map((name) => html`<td key=${name}>${cells(entry)[name]}</td>`)}</tr>`,
    )}</tbody></table></div>`;
}
