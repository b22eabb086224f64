// The images that the cluster stores itself, as in `decube images list` and `remove`.
import { request } from "../../core/api.js";
import { html, useMemo, useState } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { IfAllowed } from "../../core/permissions.js";
import { Heading, State, size, Waiting, withCommands } from "../../show/basics.js";
import { Confirm } from "../../show/dialog.js";
import { InNamespace } from "../../show/namespace_choice.js";
import { ageColumn, DataTable, stateColumn } from "../../show/table.js";
import { visible } from "../../show/text.js";

const ROUTE = "kubernetes/decube/v1/images/";
const IMAGES = { group: "decube", resource: "images" };
const POLL_MS = 5_000;
const TONES = { Missing: "bad", Degraded: "busy" };
const NONE = "There are no images. `decube images push` and `decube deploy` store them.";

const sizeOf = (row) => size(row.size_bytes);
const COLUMNS = [
  { name: "Name", value: (row) => visible(row.name) },
  { name: "Namespace", value: (row) => row.namespace },
  {
    ...stateColumn("Status", (row) => row.status),
    cell: (row) => html`<${State} tone=${TONES[row.status]}>${row.status}<//>`,
  },
  {
    name: "Reference for pods",
    value: (row) => row.reference,
    cell: (row) => html`<code>${visible(row.reference)}</code>`,
    isProse: true,
  },
  { name: "Platform", value: (row) => visible(row.platform), isExtra: true },
  { name: "Size", value: (row) => row.size_bytes, text: sizeOf, cell: sizeOf },
  { name: "Copies", value: (row) => row.copies },
  ageColumn("Pushed", (row) => row.pushed_at),
];

/** @param {any} image */
function pathOf({ namespace, digest }) {
  return `${ROUTE}${namespace}/${digest}`;
}

export function Images() {
  return html`<${InNamespace} view=${List} lists=${IMAGES} />`;
}

/** @param {{namespace: string, tools: any}} props */
function List({ namespace, tools }) {
  const source = usePolled(ROUTE + encodeURIComponent(namespace), POLL_MS);
  const images = source.value?.images ?? [];
  const orphans = images.filter(({ status }) => status === "Orphaned");
  const [asked, ask] = useState(/** @type {{path: string, images: any[]} | null} */ (null));
  const columns = useMemo(() => {
    const cell = (row) =>
      row.status !== "Orphaned" &&
      html`<${IfAllowed} verb="delete" resource="images" namespace=${row.namespace}>
        <button onClick=${() => ask({ path: pathOf(row), images: [row] })}>Remove…</button><//>`;
    return [...COLUMNS, { name: "Actions", value: () => "", isState: true, cell }];
  }, []);
  const remove = async () => {
    await request(/** @type {string} */ (asked?.path), { method: "DELETE" });
    source.restart();
  };
  return html`<${Heading} title="Images">${
    orphans.length > 0 &&
    html`<${IfAllowed} verb="deletecollection" resource="images">
        <button onClick=${() => ask({ path: ROUTE, images: orphans })}>Remove those of deleted namespaces…</button><//>`
  }<//>
    <${Waiting} source=${source} tools=${tools}>
      <${DataTable} name="images" columns=${columns} rows=${images} tools=${tools}
        keyOf=${(row) => `${pathOf(row)} ${row.status}`} empty=${withCommands(NONE)} />
    <//>
    ${
      asked &&
      html`<${Confirm} title="Remove from all servers?" action="Remove" isDestructive
          onConfirm=${remove} onClose=${() => ask(null)}>
        <ul>${asked.images.map((image) => html`<li><code>${visible(image.reference)}</code></li>`)}</ul>
        <p>The server rejects this while a workload or a rollback needs an image.</p><//>`
    }`;
}
