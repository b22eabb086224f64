// The last backup of claims, as `decube volumes list` shows it, and the problems of their backups.
import { html } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { IfAllowed } from "../../core/permissions.js";
import { problemsOfSource } from "../../core/problems.js";
import { to } from "../../core/router.js";
import { useSource } from "../../core/source.js";
import { Waiting } from "../../show/basics.js";
import { prose, Warnings } from "../../show/prose.js";
import { Reason } from "../../show/reason.js";
import { SmallTable } from "../../show/small_table.js";
import { Age } from "../../show/time.js";
import { linkTo } from "../summaries/links.js";
import { LIST_POLL_MS, pathOf, toBackup } from "./api.js";

/** @param {{namespace: string, claims: string[]}} props */
export function LastBackups({ namespace, claims }) {
  return html`<${IfAllowed} verb="list" resource="backups" namespace=${namespace}>
    <${Table} namespace=${namespace} claims=${claims} /><//>`;
}

/** @param {{namespace: string, claims: string[]}} props */
function Table({ namespace, claims }) {
  const source = usePolled(pathOf(namespace, "last"), LIST_POLL_MS);
  const rows = claims.map((claim) => {
    const last = source.value?.claims.find((entry) => entry.claim === claim);
    return {
      Claim: linkTo("core/persistentvolumeclaims", claim, namespace),
      "Last backup": last
        ? html`<a href=${toBackup({ namespace, id: last.backup })}><${Age} of=${last.created_at} /> ago</a>`
        : html`<a href=${to(["backups"], { namespace })}>never</a>`,
    };
  });
  // A failed backup is a problem of its namespace, and stands for all of its claims.
  const problems = useSource(problemsOfSource("backups", namespace)).items.filter(
    ({ resource, name }) => resource !== "persistentvolumeclaims" || claims.includes(name),
  );
  return html`<${Waiting} source=${source}><${SmallTable} title="Backups" rows=${rows} />
    <${Warnings} of=${source.value?.warnings} />
    ${problems.map(
      (
        problem,
      ) => html`<p><${Reason} problem=${problem} /> ${problem.name}: ${prose(problem.message)}.
        ${" "}<span class="soft">${prose(problem.next_step ?? "")}</span></p>`,
    )}<//>`;
}
