// What a job or a run is, beside its state: its limits, its identity and its secrets.
import { html } from "../../core/html.js";
import { DescriptionList, Pairs } from "../../show/basics.js";
import { Age, span, useNow } from "../../show/time.js";

/** A workflow that waits for a decision is RUNNING in the API. @param {any} run */
export function stateOf(run) {
  return run.awaiting_approval?.length ? "AWAITING_APPROVAL" : run.state;
}

/** @param {{job: any}} props */
export function JobFacts({ job }) {
  const { labels, workflow_timeout_seconds: limit, env_vars: variables } = job;
  const secrets = (variables.secrets ?? []).map(
    (secret) => html`<div key=${secret.name}><code>${secret.name}</code>
      <span class="soft">${sourceOf(secret)}${secret.as_file && ", as a file"}</span></div>`,
  );
  return html`<${DescriptionList} entries=${[
    ["Source", job.origin && originOf(job.origin)],
    ["Labels", Object.keys(labels).length ? html`<${Pairs} of=${labels} />` : ""],
    ["Time limit", limit ? span(limit) : ""],
    ["Service account", job.service_account],
    ["Secrets", secrets.length ? secrets : ""],
  ]} />`;
}

/** @param {any} origin */
function originOf({ source, file, commit, state }) {
  const end = { left: ", no longer in the repository", released: ", since removed" }[state] ?? "";
  return `${source}${end}: ${file} of commit ${commit.slice(0, 12)}`;
}

/** @param {any} secret */
function sourceOf({ shared, kubernetes, vault }) {
  if (vault) return ` from ${vault.key} at the Vault path ${vault.path}`;
  if (kubernetes) return ` from ${kubernetes.key} in the Secret ${kubernetes.name}`;
  return shared ? ` from the shared secret ${shared}` : " of this job";
}

/** The time limit of a workflow's run, and what is left of it. @param {{run: any}} props */
export function TimeLimit({ run: { deadline, started_at: start, finished_at: end } }) {
  const now = useNow();
  const limit = span(Math.round((Date.parse(deadline) - Date.parse(start || deadline)) / 1000));
  if ((end ? Date.parse(end) : now) < Date.parse(deadline)) {
    return end ? limit : html`${limit}, ends <${Age} of=${deadline} />`;
  }
  return html`${limit}, <span class="bad">reached</span>${!end && ": only steps that clean up still run"}`;
}
