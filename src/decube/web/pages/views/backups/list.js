// The backups of namespaces with their schedule, as `decube backups list` and `schedule` show them.
import { html } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { IfAllowed } from "../../core/permissions.js";
import { route, setQuery, useGo } from "../../core/router.js";
import { Heading, Problem, size, Waiting, withCommands } from "../../show/basics.js";
import { useTask } from "../../show/dialog.js";
import { InNamespace } from "../../show/namespace_choice.js";
import { Warnings } from "../../show/prose.js";
import { SmallTable } from "../../show/small_table.js";
import { ageColumn, DataTable, stateColumn } from "../../show/table.js";
import { visible } from "../../show/text.js";
import { BACKUPS, LIST_POLL_MS, pathOf, start, toBackup } from "./api.js";

const WITH_RESULT = ["Saved", "Empty", "Restored"];
const NO_SCHEDULE = "There is no schedule. `decube backups schedule @daily` sets one.";

/** @param {any} record */
function kindOf({ kind, schedule }) {
  if (kind !== "Backup") return kind.toLowerCase();
  return schedule ? "scheduled" : "manual";
}

/** @param {any} record */
function statusOf({ phase, stall, finished_at: end, cancelled_by: canceller, damage }) {
  const remarks = [stall && !end && "stalled", canceller && "cancelled", damage && "damaged"];
  return [phase, ...remarks.filter(Boolean)].join(", ");
}

/** @param {any} record @returns {any[]} */
function goodVolumesOf({ volumes = [] }) {
  return volumes.filter(({ state }) => WITH_RESULT.includes(state));
}

/** @param {any} record */
function volumeCountOf(record) {
  const all = (record.volumes ?? []).filter(({ state }) => state && state !== "Excluded");
  return all.length ? `${goodVolumesOf(record).length} of ${all.length}` : "none";
}

/** @param {any} record */
function bytesOf(record) {
  const saved = goodVolumesOf(record).reduce((sum, volume) => sum + volume.size_bytes, 0);
  return saved || record.done_bytes;
}

const sizeOf = (row) => size(bytesOf(row));
const COLUMNS = [
  { name: "Id", value: (row) => row.id },
  { name: "Namespace", value: (row) => row.namespace },
  { name: "Kind", value: kindOf },
  stateColumn("Status", statusOf),
  { name: "Volumes", value: volumeCountOf },
  { name: "Size", value: bytesOf, text: sizeOf, cell: sizeOf },
  ageColumn("Age", (row) => row.created_at),
];

export function Backups() {
  return html`<${InNamespace} view=${List} lists=${BACKUPS} />`;
}

/** @param {{namespace: string, tools: any}} props */
function List({ namespace, tools: namespaceTools }) {
  const showsRestores = route().query.get("show") === "restores";
  const source = usePolled(pathOf(namespace), LIST_POLL_MS);
  const { operations = [], warnings } = source.value ?? {};
  const rows = operations.filter(({ kind }) => (kind === "Backup") !== showsRestores);
  const { run, isRunning, failure } = useTask();
  const go = useGo();
  const create = () => run(`Back up ${namespace}`, async () => go(await start(pathOf(namespace))));
  const tools = html`${namespaceTools}
    <label><input type="checkbox" checked=${showsRestores}
      onChange=${() => setQuery({ show: showsRestores ? "" : "restores" })} />
      restores, verifications and moves</label>`;
  const advice = namespace ? "" : " Choose a namespace to take one.";
  return html`<${Heading} title="Backups">${
    namespace &&
    html`<${IfAllowed} verb="create" resource="backups" namespace=${namespace}>
        <button aria-busy=${isRunning} onClick=${create}>Back up ${namespace} now</button><//>`
  }<//>
    ${failure && html`<${Problem} failure=${failure} />`}
    <${Waiting} source=${source} tools=${tools}>
      <${Warnings} of=${warnings} />
      <${DataTable} name="backups" columns=${COLUMNS} rows=${rows} tools=${tools}
        keyOf=${toBackup} linkOf=${toBackup}
        empty=${showsRestores ? undefined : `There are no backups.${advice}`} />
      <${IfAllowed} verb="list" resource="backups/schedule" namespace=${namespace}>
        <${Schedules} namespace=${namespace} /><//>
    <//>`;
}

/** The warnings say which data lacks a backup, or a copy off its machine. @param {{namespace: string}} props */
function Schedules({ namespace }) {
  const source = usePolled(pathOf(namespace, "schedule"), LIST_POLL_MS);
  const { schedules = [], warnings } = source.value ?? {};
  const rows = schedules.map(({ namespace: name, is_off: isOff, spec }) => ({
    Namespace: name || "all",
    Schedule: isOff ? "off" : visible(`${spec.cron} (${spec.time_zone})`),
    Keeps: Object.entries(spec.keep)
      .map(([rule, number]) => `${number} ${rule}`)
      .join(", "),
    "Trial restore": visible(spec.verify_restore ?? ""),
  }));
  return html`<${Waiting} source=${source}>
    <${SmallTable} title="Schedules" rows=${rows} empty=${withCommands(NO_SCHEDULE)} />
    <${Warnings} of=${warnings} /><//>`;
}
