// The certificates of Ingresses, as in `decube https status`.
import { html } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { useAllowed } from "../../core/permissions.js";
import { toObject } from "../../core/router.js";
import { Heading, State, Waiting, withCommands } from "../../show/basics.js";
import { InNamespace } from "../../show/namespace_choice.js";
import { prose } from "../../show/prose.js";
import { SmallTable } from "../../show/small_table.js";
import { DataTable } from "../../show/table.js";
import { Age, useNow } from "../../show/time.js";

const INGRESSES = { group: "networking.k8s.io", resource: "ingresses" };
const POLL_MS = 5_000;
const NONE = "No Ingress has a certificate. See `decube manual https`.";

const hostsOf = (row) => row.hosts.join(", ");
const issuerOf = (row) => row.issuer || "not renewed by DeCube";
const expiryOf = (row) => html`<${Expiry} of=${row.expires} />`;
const COLUMNS = [
  { name: "Ingress", value: (row) => row.ingress },
  { name: "Namespace", value: (row) => row.namespace },
  { name: "Hosts", value: hostsOf },
  { name: "Issuer", value: issuerOf },
  { name: "Secret", value: (row) => row.secret, isExtra: true },
  { name: "Expires", value: (row) => row.expires, cell: expiryOf },
  {
    name: "Problem",
    value: (row) => row.problem,
    cell: (row) => prose(row.problem),
    isProse: true,
  },
];

/** @param {string} namespace "" for all */
function useCertificates(namespace) {
  const path = `kubernetes/decube/v1/ingress-certificates/${encodeURIComponent(namespace || "_")}`;
  return usePolled(path, POLL_MS);
}

export function Certificates() {
  return html`<${InNamespace} view=${List} lists=${INGRESSES} />`;
}

/** @param {{namespace: string, tools: any}} props */
function List({ namespace, tools }) {
  const source = useCertificates(namespace);
  const linkOf = (row) => toObject(INGRESSES, { namespace: row.namespace, name: row.ingress });
  return html`<${Heading} title="Certificates" />
    <${Waiting} source=${source} tools=${tools}>
      <${DataTable} name="certificates" columns=${COLUMNS} rows=${source.value?.certificates ?? []}
        tools=${tools} sort="Expires" keyOf=${(row) => `${linkOf(row)} ${row.secret} ${row.hosts}`}
        linkOf=${linkOf} empty=${withCommands(NONE)} />
    <//>`;
}

/** The certificates of some Ingresses, within a summary. @param {{namespace: string, ingresses: string[]}} props */
export function CertificatesOf({ namespace, ingresses }) {
  const isAllowed = useAllowed({ verb: "list", ...INGRESSES, namespace });
  return isAllowed && html`<${Table} namespace=${namespace} ingresses=${ingresses} />`;
}

/** @param {{namespace: string, ingresses: string[]}} props */
function Table({ namespace, ingresses }) {
  const source = useCertificates(namespace);
  const rows = (source.value?.certificates ?? [])
    .filter(({ ingress }) => ingresses.includes(ingress))
    .map((row) => ({
      Hosts: hostsOf(row),
      Issuer: issuerOf(row),
      Expires: expiryOf(row),
      Problem: prose(row.problem),
    }));
  return html`<${Waiting} source=${source}>
    <${SmallTable} title="Certificates" rows=${rows} empty="There is no certificate." /><//>`;
}

/** @param {{of: string}} props */
function Expiry({ of }) {
  const now = useNow();
  if (!of) return html`<${State} tone="busy">no certificate<//>`;
  if (Date.parse(of) <= now) return html`<${State} tone="bad">expired<//> <${Age} of=${of} /> ago`;
  return html`<${Age} of=${of} />`;
}
