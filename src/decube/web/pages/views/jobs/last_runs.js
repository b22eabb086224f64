// The last run of each job, also of those whose runs are not among the latest.
import { useEffect, useRef, useState } from "../../core/html.js";
import { namespaceOf, shortName } from "../../core/job_names.js";
import { scopedList } from "../../core/lists.js";

const REFRESH_MS = 10_000;

/**
 * Return a function that gives the last run of a job: null for none, undefined until that is known.
 * @param {any[]} jobs @param {{items: any[], isCut: boolean, isLoaded: boolean}} latest newest first
 */
export function useLastRuns(jobs, latest) {
  const recent = new Map(latest.items.toReversed().map((run) => [run.job, run]));
  const older = useRef(/** @type {Map<string, any>} */ (new Map())).current;
  const [, draw] = useState(0);
  // A new run is among the latest first, so a finished older one stays the last until then.
  for (const name of recent.keys()) older.delete(name);
  const others = latest.isCut
    ? jobs.map(({ name }) => name).filter((name) => !recent.has(name))
    : [];
  useEffect(() => {
    const running = new AbortController();
    let timer = 0;
    const read = async () => {
      for (const name of others) {
        if (older.get(name) === null || older.get(name)?.finished_at) continue;
        const run = await lastRunOf(name, running.signal).catch(() => older.get(name));
        if (running.signal.aborted) return;
        older.set(name, run);
        draw((count) => count + 1);
      }
      timer = setTimeout(read, REFRESH_MS);
    };
    if (others.length) void read();
    return () => {
      running.abort();
      clearTimeout(timer);
    };
  }, [others.join()]);
  const isComplete = latest.isLoaded && !latest.isCut;
  return (/** @type {any} */ { name }) => recent.get(name) ?? (isComplete ? null : older.get(name));
}

/** @param {string} job @param {AbortSignal} signal */
async function lastRunOf(job, signal) {
  const runs = scopedList("runs", { namespace: namespaceOf(job), job: shortName(job), limit: "1" });
  await runs.read(signal);
  return runs.items[0] ?? null;
}
