// The selector, the ports and the endpoints of a Service.
import { html } from "../../core/html.js";
import { commonKind } from "../../core/kubernetes.js";
import { useObjects } from "../../core/object_list.js";
import { Addresses } from "../../show/address.js";
import { DescriptionList, Pairs, State, Waiting } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { linkTo } from "./links.js";

const SLICES = commonKind("endpointslices", "EndpointSlice", "discovery.k8s.io");
/** As for the URLs of an application. A browser would fail on a database. */
const HTTP_PORTS = [80, 3000, 5000, 8000, 8080];

/** @param {{object: any}} props */
export function Service({ object: { metadata, spec, status } }) {
  const urls = (status?.loadBalancer?.ingress ?? []).flatMap(({ ip, hostname }) =>
    (spec.ports ?? []).map((entry) => urlOf(ip ?? hostname, entry)),
  );
  const isExternal = spec.type === "ExternalName";
  const ports = (spec.ports ?? []).map((entry) => ({
    Name: entry.name,
    Port: entry.port,
    Protocol: entry.protocol,
    "Target port": entry.targetPort,
    "Node port": entry.nodePort,
  }));
  return html`
    <${DescriptionList} entries=${[
      ["Type", spec.type],
      ["Address", spec.clusterIP],
      ["External address", urls.length ? html`<${Addresses} of=${urls} />` : ""],
      ["External name", spec.externalName],
      ["Selector", isExternal ? "" : html`<${Pairs} of=${spec.selector} />`],
    ]} />
    <${SmallTable} title="Ports" rows=${ports} />
    ${!isExternal && html`<${Endpoints} service=${metadata} />`}`;
}

/** @param {string} address @param {any} entry of `spec.ports` */
function urlOf(address, { port, targetPort, protocol }) {
  const host = address.includes(":") ? `[${address}]` : address;
  const isHttp = HTTP_PORTS.includes(port) || HTTP_PORTS.includes(targetPort);
  const web = port === 443 ? "https" : isHttp && "http";
  return `${(protocol === "TCP" && web) || protocol.toLowerCase()}://${host}:${port}`;
}

/** @param {{service: {namespace: string, name: string}}} props */
function Endpoints({ service: { namespace, name } }) {
  const labelSelector = `kubernetes.io/service-name=${name}`;
  const slices = useObjects(SLICES, namespace, { labelSelector });
  const rows = slices.items.flatMap(({ endpoints, ports }) =>
    (endpoints ?? []).map(({ addresses, conditions, targetRef, nodeName }) => ({
      Address: addresses.join(", "),
      State: html`<${State}>${stateOf(conditions)}<//>`,
      Ports: (ports ?? []).map((entry) => entry.port).join(", "),
      Pod: targetRef?.kind === "Pod" && linkTo("core/pods", targetRef.name, namespace),
      Node: linkTo("core/nodes", nodeName),
    })),
  );
  return html`<${Waiting} source=${slices}>
    <${SmallTable} title="Endpoints" rows=${rows} empty="It has no endpoints." /><//>`;
}

function stateOf({ ready = true, terminating = false } = {}) {
  if (terminating) return "Terminating";
  return ready ? "Ready" : "Not ready";
}
