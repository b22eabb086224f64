// Leases of DeCube, and who holds them.
import { html } from "../core/html.js";
import { list } from "../core/lists.js";
import { useSource } from "../core/source.js";
import { Heading, Waiting } from "../show/basics.js";
import { ageColumn, DataTable } from "../show/table.js";
import { Age } from "../show/time.js";

export function Leases() {
  const leases = useSource(list("leases"));
  const columns = [
    { name: "Name", value: (lease) => lease.name || lease.id },
    { name: "Holder", value: (lease) => lease.holder },
    {
      name: "Ends",
      value: (lease) => Date.parse(lease.expires_at),
      text: () => "",
      width: 9,
      cell: (lease) => html`<${Age} of=${lease.expires_at} />`,
    },
    ageColumn("Held for", (lease) => lease.created_at),
    { name: "Fencing token", value: (lease) => lease.fencing_token },
    { name: "Id", value: (lease) => lease.id, isExtra: true },
    {
      name: "Metadata",
      value: (lease) =>
        Object.entries(lease.metadata)
          .map((pair) => pair.join("="))
          .join(" "),
    },
  ];
  return html`<${Heading} title="Leases" />
    <${Waiting} source=${leases}>
      <${DataTable} name="leases" columns=${columns} rows=${leases.items} isCut=${leases.isCut} sort="Name"
        keyOf=${(lease) => lease.id}
        empty=${html`Nobody holds a lease. <code>decube leases create</code> grants one.`} />
    <//>`;
}
