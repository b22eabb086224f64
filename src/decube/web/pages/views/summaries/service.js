// The selector, the ports and the endpoints of a Service.
import { html } from "../../core/html.js";
import { commonKind } from "../../core/kubernetes.js";
import { useObjects } from "../../core/object_list.js";
import { DescriptionList, Pairs, State, Waiting } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { linkTo } from "./links.js";

const SLICES = commonKind("endpointslices", "EndpointSlice", "discovery.k8s.io");

/** @param {{object: any}} props */
export function Service({ object: { metadata, spec } }) {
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
      ["External name", spec.externalName],
      ["Selector", isExternal ? "" : html`<${Pairs} of=${spec.selector} />`],
    ]} />
    <${SmallTable} title="Ports" rows=${ports} />
    ${!isExternal && html`<${Endpoints} service=${metadata} />`}`;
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
