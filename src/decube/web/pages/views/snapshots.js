// Snapshots: create, verify and restore them, with their progress and result.
import { call } from "../core/api.js";
import { focused, html, useState } from "../core/html.js";
import { list } from "../core/lists.js";
import { IfAllowed } from "../core/permissions.js";
import { server } from "../core/server.js";
import { useSource } from "../core/source.js";
import { count, Heading, Problem, sentence, size, Waiting, withCommands } from "../show/basics.js";
import { useTask } from "../show/dialog.js";
import { ageColumn, DataTable, stateColumn } from "../show/table.js";
import { visible } from "../show/text.js";

const PATH = "api/v1/snapshots";
const LOOK_MS = 300;
/** For each kind and outcome, so that many runs hide no role. */
const CONSEQUENCES_MAX = 20;

/** @typedef {{kind: string, name: string, outcome: string, message: string}} Consequence */
/** @typedef {{text: string, progress?: number}} Activity */
/** @typedef {{text: string, isBad?: boolean, errors?: string[], consequences?: Consequence[]}} Result */

/** Wait before the progress is read again. */
function pause() {
  return new Promise((done) => setTimeout(done, LOOK_MS));
}

/** @param {any} snapshot */
function nameOf({ name, id }) {
  return name || id;
}

/**
 * Create a snapshot, and wait for its end.
 * @param {string} name @param {(progress: number) => void} show @returns {Promise<Result>}
 */
async function create(name, show) {
  const started = await call(`${PATH}?wait=false`, { method: "POST", body: { name } });
  const { id } = started.snapshot;
  for (;;) {
    const { phase, progress, errors } = await call(`${PATH}/${id}/status`);
    if (phase === "failed") return { text: `${name || id} failed`, isBad: true, errors };
    if (phase === "completed") break;
    show(progress);
    await pause();
  }
  const { snapshot } = await call(`${PATH}/${id}`);
  const content = `${size(snapshot.size_bytes)} at revision ${snapshot.etcd_revision}`;
  return { text: `${nameOf(snapshot)} is complete: ${content}.` };
}

/** Say what was checked, and what was found. @param {any} snapshot @returns {Result} */
function verified(snapshot, result) {
  const { valid, chunks_checked, bytes_checked, image_checked, errors } = result;
  const name = nameOf(snapshot);
  const chunks = chunks_checked === 1 ? "1 chunk" : `${count(chunks_checked)} chunks`;
  const read = `Read: ${chunks} with ${size(bytes_checked)}`;
  const isDamaged = !valid && errors.some((error) => error !== result.key_error);
  if (isDamaged) return { text: `${name} is damaged. ${read}.`, isBad: true, errors };
  const missing = result.key_error ?? result.secret_error;
  if (missing) {
    return { text: `This server cannot restore ${name}. ${read}.`, isBad: true, errors: [missing] };
  }
  const found = image_checked
    ? `${name} is intact. Each chunk and the whole data match their SHA-256`
    : `Each chunk of ${name} matches its SHA-256. This server has no key to check the data in them`;
  return { text: `${found}. ${read}.` };
}

/** @param {{snapshot: any, consequences: Consequence[]}} planned @returns {Result} */
function restored({ snapshot, consequences: planned }, { restored_revision, consequences = [] }) {
  // Runs may have advanced since the dry run, so the later entry counts.
  const all = [...planned, ...consequences];
  const latest = new Map(all.map((entry) => [`${entry.kind}/${entry.name}`, entry]));
  const text = `${nameOf(snapshot)} is restored. The store continues at revision ${restored_revision}.`;
  return { text, consequences: [...latest.values()] };
}

export function Snapshots() {
  const source = useSource(list("snapshots"));
  const [activity, setActivity] = useState(/** @type {Activity | null} */ (null));
  const [chosen, setChosen] = useState(/** @type {any} */ (null));
  const [result, setResult] = useState(/** @type {any} */ (null));
  const task = useTask();
  /** @param {string} text @param {(show: (progress: number) => void) => Promise<Result?>} work */
  const act = async (text, work) => {
    setResult(null);
    setChosen(null);
    setActivity({ text });
    const show = (progress) => setActivity({ text, progress });
    await task.run(text, async () => setResult(await work(show)));
    setActivity(null);
    source.refresh();
  };
  /** Wait for the response to an action, and show its progress until then. */
  const responseOf = (snapshot, action, show, body) => {
    let isOver = false;
    const follow = async () => {
      for (;;) {
        await pause();
        if (isOver) return;
        const status = await call(`${PATH}/${snapshot.id}/status`).catch(() => null);
        // A late response must not bring the progress back.
        if (status && !isOver) show(status.progress);
      }
    };
    void follow();
    const response = call(`${PATH}/${snapshot.id}/${action}`, { method: "POST", body });
    return response.finally(() => (isOver = true));
  };
  const verify = (snapshot) =>
    act(`Checking ${nameOf(snapshot)}`, async (show) =>
      verified(snapshot, await responseOf(snapshot, "verify", show)),
    );
  const planRestore = (snapshot) =>
    act(`Checking ${nameOf(snapshot)}`, async (show) => {
      const { consequences = [] } = await responseOf(snapshot, "restore", show, { dry_run: true });
      setChosen({ snapshot, consequences });
      return null;
    });
  const restore = (planned) =>
    act(`Restoring ${nameOf(planned.snapshot)}`, async (show) =>
      restored(planned, await responseOf(planned.snapshot, "restore", show)),
    );
  const isBusy = activity !== null;
  const columns = [
    { name: "Name", value: nameOf },
    stateColumn("Status", (snapshot) => snapshot.status),
    ageColumn("Created", (snapshot) => snapshot.created_at),
    {
      name: "Size",
      value: (snapshot) => snapshot.size_bytes,
      cell: (snapshot) => size(snapshot.size_bytes),
    },
    { name: "Revision", value: (snapshot) => Number(snapshot.etcd_revision) },
    { name: "Kind", value: (snapshot) => snapshot.kind },
    {
      name: "Actions",
      value: () => "",
      width: 20,
      cell: (snapshot) => html`
      <${IfAllowed} verb="get" resource="snapshots/verify" name=${snapshot.id}>
        <button disabled=${isBusy} onClick=${() => void verify(snapshot)}>Verify</button><//>
      <${IfAllowed} verb="create" resource="snapshots/restore" name=${snapshot.id}>
        <button disabled=${isBusy} class="danger" onClick=${() => void planRestore(snapshot)}>Restore…</button><//>`,
    },
  ];
  return html`<${Heading} title="Snapshots"><${IfAllowed} verb="create" resource="snapshots">
      <${NewSnapshot} isBusy=${isBusy}
        create=${(name) => act("Creating a snapshot", (show) => create(name, show))} /><//><//>
    ${activity && html`<${Progress} ...${activity} />`}
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    ${result && html`<${Outcome} ...${result} />`}
    ${
      chosen &&
      html`<${Confirm} ...${chosen} close=${() => setChosen(null)} restore=${() => void restore(chosen)} />`
    }
    <${Waiting} source=${source}>
      <${DataTable} name="snapshots" columns=${columns} rows=${source.items} isCut=${source.isCut}
        keyOf=${(snapshot) => snapshot.id} empty="There is no snapshot yet." />
    <//>`;
}

/** @param {{isBusy: boolean, create: (name: string) => void}} props */
function NewSnapshot({ isBusy, create: start }) {
  const submit = (event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    start(String(new FormData(form).get("name")).trim());
    form.reset();
  };
  return html`<form onSubmit=${submit}>
    <input name="name" placeholder="Name (optional)" aria-label="Name of the snapshot" />
    ${" "}<button class="primary" disabled=${isBusy}>Create</button></form>`;
}

/** @param {Activity} props */
function Progress({ text, progress }) {
  return html`<p role="status">${text}…
    ${" "}<progress max="100" value=${progress} aria-label=${text} /></p>`;
}

/** @param {Result} props */
function Outcome({ text, isBad, errors = [], consequences = [] }) {
  return html`<div class="note ${isBad ? "danger" : "success"}" role="status">${text}
    ${errors.length > 0 && html`<ul>${errors.map((error) => html`<li>${sentence(error)}</li>`)}</ul>`}
    <${Affected} consequences=${consequences} /></div>`;
}

/** What a restore does besides replacing data. @param {{consequences: Consequence[]}} props */
function Affected({ consequences }) {
  if (consequences.length === 0) return null;
  const groupOf = ({ kind, outcome }) => `${kind}, ${outcome}`;
  const line = ({ kind, name, message }) =>
    html`<li><strong>${kind}/${visible(name)}</strong>: ${withCommands(visible(message))}</li>`;
  const lines = [...new Set(consequences.map(groupOf))].map((group) => {
    const entries = consequences.filter((entry) => groupOf(entry) === group);
    const more = entries.length - CONSEQUENCES_MAX;
    return html`${entries.slice(0, CONSEQUENCES_MAX).map(line)}${
      more > 0 &&
      html`<li><details><summary>${count(more)} more: ${group}</summary>
        <ul>${entries.slice(CONSEQUENCES_MAX).map(line)}</ul></details></li>`
    }`;
  });
  const hasRoles = consequences.some(({ kind }) => /^(cluster)?role(binding)?$/.test(kind));
  return html`<p>The restore affects:</p><ul>${lines}</ul>
    ${hasRoles && html`<p>Roles, bindings and subjects that were removed do not come back.</p>`}`;
}

/** @param {{snapshot: any, consequences: Consequence[], restore: () => void, close: () => void}} props */
function Confirm({ snapshot, consequences, restore, close }) {
  const { state } = useSource(server);
  const lost = (state?.store.revision ?? 0) - Number(snapshot.etcd_revision);
  const name = nameOf(snapshot);
  return html`<div class="note danger" role="alertdialog" aria-label="Restore ${name}">
    <h2>Restore ${name}?</h2>
    <p>The data goes back to ${new Date(snapshot.created_at).toLocaleString()}.
      ${" "}<strong>${lost > 1 ? `About ${count(lost)}` : "All"} later changes will be lost.</strong>
      ${" "}Watches start again, and leases get their full time.</p>
    <${Affected} consequences=${consequences} />
    <p><button class="danger" onClick=${restore}>Replace all data</button>
      ${" "}<button onClick=${close} ref=${focused}>Keep the data</button></p>
  </div>`;
}
