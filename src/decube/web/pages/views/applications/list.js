// The applications of `decube deploy`. The server computes their status, and decides who sees them.
import { html } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { to } from "../../core/router.js";
import { Addresses } from "../../show/address.js";
import { Heading, Waiting } from "../../show/basics.js";
import { NamespaceField } from "../../show/namespace_choice.js";
import { ageColumn, DataTable, stateColumn } from "../../show/table.js";
import { visible } from "../../show/text.js";

export const APPLICATIONS = "kubernetes/decube/v1/applications";
export const POLL_MS = 2_000;
const COMMIT_LENGTH = 12;

/** Shorten the hash, and keep a suffix such as `-dirty`. @param {{commit: string}} revision */
export function commitOf({ commit }) {
  return visible(commit.replace(/^\w+/, (id) => id.slice(0, COMMIT_LENGTH)));
}

/** Say what is wrong, or else how many services are ready. @param {any} application */
function detailsOf({ services, warnings }) {
  const unready = services.filter((service) => !service.is_ready);
  const faults = [...unready.map(({ name, detail }) => `${name}: ${detail}`), ...warnings];
  return visible(faults.join("; ")) || `${services.length} of ${services.length} ready`;
}

/** @param {any} application */
function lastOf({ revisions }) {
  return revisions.at(-1) ?? { state: "", time: "", author: "", commit: "" };
}

const COLUMNS = [
  { name: "Name", value: (row) => row.name },
  { name: "Namespace", value: (row) => row.namespace },
  stateColumn("State", (row) => row.state),
  { name: "Services", value: detailsOf },
  {
    name: "URLs",
    value: (row) => row.urls.join(" "),
    cell: (row) => html`<${Addresses} of=${row.urls} />`,
  },
  { name: "Revision", value: (row) => row.revision },
  stateColumn("Last change", (row) => lastOf(row).state),
  { name: "Author", value: (row) => visible(lastOf(row).author) },
  { name: "Commit", value: (row) => commitOf(lastOf(row)) },
  ageColumn("Age", (row) => lastOf(row).time),
];

/** @param {{query: URLSearchParams}} props */
export function Applications({ query }) {
  const namespace = query.get("namespace") ?? "";
  const source = usePolled(APPLICATIONS, POLL_MS);
  const rows = (source.value?.applications ?? []).filter(
    (application) => !namespace || application.namespace === namespace,
  );
  const tools = html`<${NamespaceField} chosen=${namespace} />`;
  const linkOf = (row) => to(["applications", row.namespace, row.name]);
  return html`<${Heading} title="Applications" />
    <${Waiting} source=${source} tools=${tools}>
      <${DataTable} name="applications" columns=${COLUMNS} rows=${rows} sort="Name" tools=${tools}
        keyOf=${(row) => `${row.namespace}/${row.name}`} linkOf=${linkOf}
        empty=${html`There are no applications. <code>decube deploy</code> starts one.`} />
    <//>`;
}
