// The Git repositories that jobs come from, below the list of jobs.
import { call } from "../../core/api.js";
import { html, useEffect } from "../../core/html.js";
import { pathOfNamed } from "../../core/job_names.js";
import { scopedList } from "../../core/lists.js";
import { useSource } from "../../core/source.js";
import { Problem, State } from "../../show/basics.js";
import { useTask } from "../../show/dialog.js";
import { Age } from "../../show/time.js";
import { useActions } from "./allowed.js";

/** The server sends no notice for a sync. */
const POLL_MS = 5_000;

/** @param {{namespace: string}} props */
export function GitSources({ namespace }) {
  const sources = useSource(scopedList("jobsources", { namespace }));
  const hasItems = sources.items.length > 0;
  useEffect(() => {
    const timer = hasItems ? setInterval(() => sources.refresh(), POLL_MS) : 0;
    return () => clearInterval(timer);
  }, [hasItems, namespace]);
  if (!hasItems) return null;
  return html`<section aria-label="Sources"><h2>Sources</h2>
    ${sources.items.map(
      (source) =>
        html`<${GitSource} key=${source.name} source=${source} onSync=${() => sources.refresh()} />`,
    )}</section>`;
}

/** @param {{source: any, onSync: () => void}} props */
function GitSource({ source, onSync }) {
  const { name, url, ref, path, commit, failure, left, warnings } = source;
  const task = useTask();
  const maySync = useActions("jobsources", name).allows("sync");
  const sync = () =>
    task.run(`Sync ${name}`, async () => {
      await call(pathOfNamed("jobsources", name, "/sync", { wait: 10 }), { method: "POST" });
      onSync();
    });
  return html`<p><strong>${name}</strong> <${State}>${source.state}<//>${" "}
      ${commit && html`at <code>${commit.slice(0, 12)}</code> for <${Age} of=${source.synced_at} /> `}
      <span class="soft">${[url, ref, path].filter(Boolean).join(" · ")}</span>${" "}
      ${maySync && html`<button aria-label=${`Sync ${name}`} aria-busy=${task.isRunning} onClick=${() => void sync()}>Sync</button>`}</p>
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    ${failure && html`<p class="note warning">${failure.commit && `Commit ${failure.commit.slice(0, 12)} was rejected: `}${failure.message}</p>`}
    ${left.length > 0 && html`<p class="note">Kept, but not in the repository: ${left.join(", ")}</p>`}
    ${warnings.map((warning) => html`<p key=${warning} class="note">${warning}</p>`)}`;
}
