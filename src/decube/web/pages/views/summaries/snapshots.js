// The snapshots of a claim, as `decube volumes snapshots list` shows them.
import { html } from "../../core/html.js";
import { commonKind, pathOf } from "../../core/kubernetes.js";
import { usePolled } from "../../core/monitoring.js";
import { accessTo, useAllowed } from "../../core/permissions.js";
import { State } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { Age } from "../../show/time.js";
import { linkTo } from "./links.js";

const SNAPSHOTS = commonKind("volumesnapshots", "VolumeSnapshot", "snapshot.storage.k8s.io");
const POLL_MS = 5_000;

/** @param {{namespace: string, claim: string}} props */
export function Snapshots({ namespace, claim }) {
  const isAllowed = useAllowed(accessTo("list", SNAPSHOTS, { metadata: { namespace } }));
  return isAllowed ? html`<${Table} namespace=${namespace} claim=${claim} />` : null;
}

/** @param {{namespace: string, claim: string}} props */
function Table({ namespace, claim }) {
  const { items = [] } = usePolled(pathOf(SNAPSHOTS, namespace), POLL_MS).value ?? {};
  const rows = items
    .filter(({ spec }) => spec?.source?.persistentVolumeClaimName === claim)
    .sort((a, b) => a.metadata.creationTimestamp.localeCompare(b.metadata.creationTimestamp))
    .map(({ metadata, status = /** @type {any} */ ({}) }) => ({
      Snapshot: linkTo(`${SNAPSHOTS.group}/${SNAPSHOTS.resource}`, metadata.name, namespace),
      Size: status.restoreSize,
      Taken: status.creationTime && html`<${Age} of=${status.creationTime} /> ago`,
      State: html`<${State}>${stateOf(metadata, status)}<//> ${status.error?.message}`,
    }));
  return html`<${SmallTable} title="Snapshots" rows=${rows} />`;
}

/** @param {any} metadata @param {any} status */
function stateOf({ deletionTimestamp }, { readyToUse, error }) {
  if (deletionTimestamp) return "Deleting";
  if (readyToUse) return "Ready";
  return error ? "Failed" : "Pending";
}
