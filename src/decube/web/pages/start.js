// The start of the page: shows the view that the address names, next to the navigation.
import { html, render, useEffect, useState } from "./core/html.js";
import { areKeysOn, followKeys, SHORTCUTS, setKeysOn } from "./core/keys.js";
import { takeReturned } from "./core/provider.js";
import { useRoute } from "./core/router.js";
import { useSession } from "./core/session.js";
import { NotLoaded } from "./show/basics.js";
import { LateFailures } from "./show/dialog.js";
import { markView, startSide } from "./show/side.js";
import { Clusters } from "./views/clusters.js";
import { Overview } from "./views/overview.js";
import { Standbys } from "./views/standbys.js";

const PREPARE_MS = 1_000;

/**
 * A view whose module loads when it is shown first.
 * @template {string} N
 * @param {() => Promise<Record<N, any>>} load
 * @param {N} name
 */
function later(load, name) {
  /** @type {any} */
  let View = null;
  return function Later(props) {
    const [hasFailed, setHasFailed] = useState(false);
    const [Shown, show] = useState(() => View);
    useEffect(() => {
      if (Shown) return;
      load().then(
        (module) => {
          View = module[name];
          show(() => View);
        },
        () => setHasFailed(true),
      );
    }, []);
    if (Shown) return html`<${Shown} ...${props} />`;
    return hasFailed && html`<${NotLoaded} />`;
  };
}

/**
 * Requests all modules of a view at once. The browser would find one level per round trip.
 * @template M
 * @param {string} view
 * @param {Promise<M>} loading
 */
function preload(view, loading) {
  const list = document.getElementById(`modules-of-${view}`);
  for (const name of list?.dataset.names?.split(" ") ?? []) {
    const link = document.createElement("link");
    link.rel = "modulepreload";
    link.href = new URL(name, import.meta.url).href;
    document.head.append(link);
  }
  list?.remove();
  return loading;
}

const jobs = () => preload("jobs", import("./views/jobs.js"));
const plainPods = () => import("./views/plain_pods.js");
const keys = () => import("./views/keys.js");
const object = () => preload("object", import("./views/object.js"));
const objects = () => preload("objects", import("./views/objects.js"));

/** The list view and the detail view, by the first segment of the path. */
const VIEWS = {
  alerts: [later(() => import("./views/alerts/list.js"), "Alerts")],
  "": [Overview],
  applications: [
    later(() => import("./views/applications/list.js"), "Applications"),
    later(() => import("./views/applications/application.js"), "Application"),
  ],
  backups: [
    later(() => import("./views/backups/list.js"), "Backups"),
    later(() => import("./views/backups/backup.js"), "Backup"),
  ],
  certificates: [later(() => import("./views/certificates/list.js"), "Certificates")],
  clusters: [Clusters],
  create: [later(() => import("./views/create.js"), "Create")],
  "deleted-volumes": [later(() => import("./views/backups/deleted_volumes.js"), "DeletedVolumes")],
  executors: [later(jobs, "Executors")],
  images: [later(() => import("./views/images/list.js"), "Images")],
  jobs: [later(jobs, "Jobs"), later(jobs, "Job")],
  keys: [later(keys, "Keys"), later(() => import("./views/key.js"), "Key")],
  kinds: [later(() => import("./views/all_kinds.js"), "AllKinds")],
  leases: [later(() => import("./views/leases.js"), "Leases")],
  operations: [
    later(() => import("./views/operations/list.js"), "Operations"),
    later(() => import("./views/operations/operation.js"), "Operation"),
  ],
  pods: [later(plainPods, "PlainPods"), later(plainPods, "PlainPod")],
  runs: [later(jobs, "Runs"), later(() => import("./views/run.js"), "Run")],
  schedules: [later(() => import("./views/schedules.js"), "Schedules")],
  "sign-in": [later(() => import("./views/sign_in.js"), "SignIn")],
  snapshots: [later(() => import("./views/snapshots.js"), "Snapshots")],
  standbys: [Standbys],
};
const Objects = later(objects, "Objects");
const ObjectPage = later(object, "ObjectPage");

/** @param {string[]} path */
function viewOf([first = "", ...rest]) {
  if (first === "kubernetes") return rest.length > 2 ? ObjectPage : Objects;
  const [all, one] = Object.hasOwn(VIEWS, first) ? VIEWS[first] : [];
  return rest.length ? one : all;
}

function Page() {
  const { path, query } = useRoute();
  useEffect(() => {
    const name = markView(`#/${path.slice(0, path[0] === "kubernetes" ? 3 : 1).join("/")}`);
    const title = path.length > 3 ? path.at(-1) : (name ?? path.at(-1));
    document.title = `${title} – DeCube`;
  }, [path.join("/")]);
  const View = viewOf(path);
  const session = useSession();
  // No view keeps what another user read. The sign-in stays, to say why a token was rejected.
  const key = path[0] === "sign-in" ? "sign-in" : `${session} ${path.slice(0, 3).join("/")}`;
  return html`
    <${LateFailures} key=${session} />
    ${
      View
        ? html`<${View} key=${key} path=${path.slice(1)} query=${query} />`
        : html`<div class="note">There is no such page. <a href="#/">Overview</a></div>`
    }
    <dialog id="shortcuts" aria-label="Shortcuts"><h2>Shortcuts</h2>
      <dl class="facts">
        ${SHORTCUTS.map(
          ([letter, , name]) => html`<div key=${letter}>
            <dt><kbd>g</kbd> <kbd>${letter}</kbd></dt><dd>${name}</dd></div>`,
        )}
        <div><dt><kbd>/</kbd></dt><dd>Filter</dd></div>
        <div><dt><kbd>j</kbd> <kbd>k</kbd></dt><dd>Next and previous row</dd></div>
      </dl>
      <p><label><input type="checkbox" defaultChecked=${areKeysOn()}
        onChange=${(event) => setKeysOn(event.target.checked)} /> Use these keys</label></p>
      <form method="dialog"><button autofocus>Close</button></form></dialog>`;
}

/**
 * The second click of a double click would repeat an action, or hit the button that replaces it:
 * "Uncordon" after "Cordon", "Overwrite" after "Save". Buttons that only move through a text may repeat.
 * @param {MouseEvent} event
 */
function ignoreDoubleClick(event) {
  const button = /** @type {Element} */ (event.target).closest("button");
  if (event.detail < 2 || !button || button.closest(".cm-editor, .diff")) return;
  event.preventDefault();
  event.stopPropagation();
}

// Identity providers add their response to the URL.
takeReturned();
startSide();
followKeys();
addEventListener("click", ignoreDoubleClick, { capture: true });
const main = /** @type {HTMLElement} */ (document.getElementById("main"));
// The server's own page, which needs no script, ends here.
main.textContent = "";
render(html`<${Page} />`, main);
// The most used views open at once.
setTimeout(() => void Promise.all([objects(), object(), jobs()]).catch(() => {}), PREPARE_MS);
