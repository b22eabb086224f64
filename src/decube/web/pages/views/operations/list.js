// Backups, drains, upgrades and all other long operations, with their progress.
import { html, useMemo, useState } from "../../core/html.js";
import { useOperations } from "../../core/operations.js";
import { setQuery, to } from "../../core/router.js";
import { Heading, Waiting } from "../../show/basics.js";
import { NamespaceField } from "../../show/namespace_choice.js";
import { Warnings } from "../../show/prose.js";
import { ageColumn, DataTable, stateColumn } from "../../show/table.js";
import { visible } from "../../show/text.js";
import { toBackup } from "../backups/api.js";
import { CancelDialog, Progress, phaseOf, progressOf } from "./operation.js";

/** The server's maximum. It lists unfinished operations first. */
const ROWS_MAX = 1_000;
const OF_BACKUPS = ["backup", "restore", "verification"];

const FIRST_COLUMNS = [
  { name: "Id", value: (row) => row.id },
  { name: "Kind", value: (row) => row.kind },
  { name: "Namespace", value: (row) => row.namespace },
  stateColumn("Phase", phaseOf),
  {
    name: "Progress",
    value: progressOf,
    width: 20,
    cell: (row) => html`<${Progress} operation=${row} />`,
  },
];
/** These follow the button, which must be visible in a narrow window too. */
const LAST_COLUMNS = [
  { name: "Subject", value: (row) => visible(row.subject) },
  { name: "Step", value: (row) => visible(row.stall || row.step), isExtra: true },
  { name: "User", value: (row) => visible(row.user) },
  ageColumn("Age", (row) => row.created_at),
];

/** @param {any} operation */
function linkOf({ kind, id, namespace }) {
  if (OF_BACKUPS.includes(kind)) return toBackup({ namespace, id });
  return to(["operations", kind, id], { namespace });
}

/** @param {{query: URLSearchParams}} props */
export function Operations({ query }) {
  const namespace = query.get("namespace") ?? "";
  const isOnlyUnfinished = query.get("only") === "unfinished";
  const [limit, setLimit] = useState(0);
  const source = useOperations({
    namespace,
    unfinished: String(isOnlyUnfinished),
    limit: String(limit),
  });
  const { operations = [], count = 0, warnings } = source.value ?? {};
  const [asked, ask] = useState(null);
  const columns = useMemo(() => {
    const cell = (row) =>
      !row.cancel_obstacle && html`<button onClick=${() => ask(row)}>Cancel…</button>`;
    return [
      ...FIRST_COLUMNS,
      { name: "Actions", value: () => "", width: 8, isState: true, cell },
      ...LAST_COLUMNS,
    ];
  }, []);
  const tools = html`<${NamespaceField} chosen=${namespace} />
    <label><input type="checkbox" checked=${isOnlyUnfinished}
      onChange=${() => setQuery({ only: isOnlyUnfinished ? "" : "unfinished" })} /> only unfinished</label>`;
  const isCut = count > operations.length;
  return html`<${Heading} title="Operations" />
    <${Waiting} source=${source} tools=${tools}>
      <${Warnings} of=${warnings} />
      <${DataTable} name="operations" columns=${columns} rows=${operations} tools=${tools}
        keyOf=${linkOf} linkOf=${linkOf} isCut=${isCut}
        empty="There are no operations, such as backups, drains or upgrades." />
      ${isCut && !limit && html`<p><button onClick=${() => setLimit(ROWS_MAX)}>Show older ones</button></p>`}
    <//>
    ${asked && html`<${CancelDialog} operation=${asked} onCancelled=${source.restart} onClose=${() => ask(null)} />`}`;
}
