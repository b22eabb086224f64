// The volumes that can be undeleted, as in `decube volumes list --deleted`, `undelete` and `remove`.
import { call } from "../../core/api.js";
import { html, useEffect, useMemo, useState } from "../../core/html.js";
import { usePolled } from "../../core/monitoring.js";
import { useAllowed } from "../../core/permissions.js";
import { toObject, useGo } from "../../core/router.js";
import { Heading, Problem, size, Waiting } from "../../show/basics.js";
import { Checkbox, TextField } from "../../show/choices.js";
import { Confirm } from "../../show/dialog.js";
import { InNamespace } from "../../show/namespace_choice.js";
import { prose, Warnings } from "../../show/prose.js";
import { ageColumn, DataTable } from "../../show/table.js";
import { Age } from "../../show/time.js";

const ROUTE = "kubernetes/decube/v1/deleted-volumes";
const CLAIMS = { group: "", resource: "persistentvolumeclaims" };
const VOLUMES = { group: "", resource: "persistentvolumes" };
/** The server asks each node. */
const POLL_MS = 5_000;
const TYPING_MS = 300;

/** @param {any} volume */
function pathOf({ namespace, name, node }) {
  return `${ROUTE}/${namespace || "_"}/${name}?${new URLSearchParams({ node })}`;
}

const usedOf = (row) => (row.used_bytes === null ? "" : size(row.used_bytes));
const lastingOf = (row) => (row.is_retained ? "never: retained" : "waits for its node");
const COLUMNS = [
  { name: "Claim", value: (row) => row.claim || row.name },
  {
    name: "Namespace",
    value: (row) => `${row.namespace}${row.is_of_earlier_namespace ? " (deleted)" : ""}`,
  },
  { name: "Volume", value: (row) => row.name, isExtra: true },
  { name: "Node", value: (row) => row.node },
  { name: "Capacity", value: (row) => row.capacity },
  { name: "Used", value: (row) => row.used_bytes ?? 0, text: usedOf, cell: usedOf },
  ageColumn("Deleted", (row) => row.deleted_at),
  {
    name: "Expires",
    value: (row) => row.expires_at ?? lastingOf(row),
    text: (row) => (row.expires_at ? "" : lastingOf(row)),
    width: 9,
    cell: (row) => (row.expires_at ? html`<${Age} of=${row.expires_at} />` : lastingOf(row)),
  },
];

export function DeletedVolumes() {
  return html`<${InNamespace} view=${List} lists=${CLAIMS} />`;
}

/** @param {{namespace: string, tools: any}} props */
function List({ namespace, tools }) {
  const source = usePolled(`${ROUTE}/${encodeURIComponent(namespace || "_")}`, POLL_MS);
  const { volumes = [], warnings } = source.value ?? {};
  const [asked, ask] = useState(/** @type {{Dialog: any, volume: any} | null} */ (null));
  const columns = useMemo(() => {
    const cell = (row) => html`<${Buttons} volume=${row} onAsk=${ask} />`;
    return [...COLUMNS, { name: "Actions", value: () => "", width: 22, cell }];
  }, []);
  const close = () => {
    ask(null);
    source.restart();
  };
  return html`<${Heading} title="Deleted volumes" />
    <${Waiting} source=${source} tools=${tools}>
      <${Warnings} of=${warnings} />
      <${DataTable} name="deleted-volumes" columns=${columns} rows=${volumes} tools=${tools}
        keyOf=${pathOf} empty="There are no deleted volumes. A node keeps each one for some days." />
    <//>
    ${asked && html`<${asked.Dialog} volume=${asked.volume} onClose=${close} />`}`;
}

/** The volumes of an earlier namespace of the same name are only for administrators. */
function useMay(verb, { namespace, is_of_earlier_namespace: isEarlier }) {
  return useAllowed({ verb, ...CLAIMS, namespace }, ...(isEarlier ? [{ verb, ...VOLUMES }] : []));
}

/** @param {{volume: any, onAsk: (asked: {Dialog: any, volume: any}) => void}} props */
function Buttons({ volume, onAsk }) {
  const [mayUndelete, mayErase] = [useMay("create", volume), useMay("delete", volume)];
  const button = (label, Dialog) =>
    html`<button onClick=${() => onAsk({ Dialog, volume })}>${label}…</button> `;
  return html`${mayUndelete && button("Undelete", UndeleteDialog)}
    ${mayErase && !volume.is_retained && button("Erase", EraseDialog)}`;
}

/** What tells a volume from other ones of its claim. @param {{volume: any}} props */
function Description({ volume }) {
  const { name, node, deleted_at: time } = volume;
  return html`<strong>${name}</strong> (${usedOf(volume)} on ${node}${
    time && html`, deleted <${Age} of=${time} /> ago`
  })`;
}

/** Ask the server what a request would do, again after each change. */
function useDryRun(path, request) {
  const key = JSON.stringify(request);
  const [result, setResult] = useState(/** @type {any} */ ({}));
  useEffect(() => {
    const running = new AbortController();
    const options = { method: "POST", body: { ...request, dry_run: true }, signal: running.signal };
    const send = () =>
      call(path, options).then(
        (value) => setResult({ key, value }),
        (failure) => running.signal.aborted || setResult({ key, failure }),
      );
    const timer = setTimeout(send, result.key ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      running.abort();
    };
  }, [key]);
  return result.key === key ? result : {};
}

/** @param {{volume: any, onClose: () => void}} props */
function UndeleteDialog({ volume, onClose }) {
  const [claim, setClaim] = useState("");
  const [replace, setReplace] = useState(false);
  const go = useGo();
  const request = { claim: claim.trim(), replace };
  const { value: plan, failure } = useDryRun(pathOf(volume), request);
  const undelete = async () => {
    const done = await call(pathOf(volume), { method: "POST", body: request });
    go(toObject(CLAIMS, { namespace: done.namespace, name: done.claim }));
  };
  return html`<${Confirm} title="Undelete ${volume.claim || volume.name}?" action="Undelete"
      isDestructive=${Boolean(plan?.replaced_volume)} isDisabled=${!plan}
      onConfirm=${undelete} onClose=${onClose}>
    <p>This brings the volume <${Description} volume=${volume} /> back with its files.</p>
    <${TextField} label="Into the claim" usual=${volume.claim} value=${claim} onChange=${setClaim} />
    <${Checkbox} isChecked=${replace} onChange=${setReplace}>Replace the volume of the claim, if that exists<//>
    <div aria-live="polite">${failure && html`<${Problem} failure=${failure} />`}
      ${plan && html`<${Effects} plan=${plan} />`}</div>
  <//>`;
}

/** @param {{plan: any}} props */
function Effects({ plan }) {
  const { namespace, claim, deleted_pods: pods } = plan;
  return html`<p class="note">The claim <strong>${claim}</strong> in <strong>${namespace}</strong> gets it.</p>
    ${
      plan.replaced_volume &&
      html`<p class="note danger">This deletes the present volume of the claim${
        pods.length > 0 && `, and its pods ${pods.join(", ")}`
      }. That volume can be undeleted in turn.</p>`
    }
    ${plan.changes_owner && html`<p class="note danger">This gives the present ${namespace} the files of another namespace.</p>`}
    ${plan.notes.map((note) => html`<p key=${note}>${prose(note)}.</p>`)}`;
}

/** @param {{volume: any, onClose: () => void}} props */
function EraseDialog({ volume, onClose }) {
  const erase = () => call(pathOf(volume), { method: "DELETE" });
  return html`<${Confirm} title="Erase ${volume.claim || volume.name}?" action="Erase" isDestructive
      onConfirm=${erase} onClose=${onClose}>
    <p>This erases the files of the deleted volume <${Description} volume=${volume} /> for good.</p><//>`;
}
