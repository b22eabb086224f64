// The navigation, which is in the server's page so that it appears at once. This adds what changes:
// the current view, the state of the server, and who is signed in.
import { call, signOut } from "../core/api.js";
import { setDraftOwner } from "../core/drafts.js";
import { grants, OWNER } from "../core/grants.js";
import { html, render, useEffect, useState } from "../core/html.js";
import { showHelp } from "../core/keys.js";
import { problems } from "../core/problems.js";
import { useRoute } from "../core/router.js";
import { server, troubleOf } from "../core/server.js";
import { token, useSession } from "../core/session.js";
import { useSource } from "../core/source.js";
import { count, signInAddress } from "./basics.js";

/** The resource that each view lists. */
const RESOURCES = {
  "#/alerts": "teamalerts",
  "#/backups": "backups",
  "#/images": "images",
  "#/jobs": "jobs",
  "#/runs": "runs",
  "#/schedules": "schedules",
};
/** Likewise for the views that need a cluster-wide role. */
const CLUSTER_RESOURCES = {
  "#/alerts": "alerts",
  "#/executors": "executors",
  "#/keys": "keys",
  "#/leases": "leases",
  "#/snapshots": "snapshots",
  "#/standbys": "replication",
  "#/clusters": "clusters",
};

const side = /** @type {HTMLElement} */ (document.querySelector(".side"));
const toggle = /** @type {HTMLElement} */ (side.querySelector(".toggle"));

/** Open or close the navigation of narrow screens. @param {boolean} isOpen */
function open(isOpen) {
  side.classList.toggle("open", isOpen);
  toggle.setAttribute("aria-expanded", String(isOpen));
}

/**
 * Mark the link of a view.
 * @param {string} here its address
 * @returns {string | null | undefined} its name
 */
export function markView(here) {
  open(false);
  const links = /** @type {HTMLAnchorElement[]} */ ([
    ...side.querySelectorAll("div:not(.server) > a"),
  ]);
  for (const link of links) {
    if (link.hash === here) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  return links.find((link) => link.hash === here)?.textContent;
}

/** Render the dynamic parts of the navigation. */
export function startSide() {
  toggle.addEventListener("click", () => open(toggle.getAttribute("aria-expanded") !== "true"));
  side.querySelector(".help")?.addEventListener("click", showHelp);
  document.querySelector(".skip")?.addEventListener("click", (event) => {
    event.preventDefault();
    document.getElementById("main")?.focus();
  });
  for (const [id, View] of /** @type {const} */ ([
    ["server", State],
    ["session", Session],
  ])) {
    const element = /** @type {HTMLElement} */ (document.getElementById(id));
    render(html`<${View} />`, element);
  }
}

/** Whether the server is healthy and how many problems it has, in every view. */
function State() {
  useSession();
  const { state, failure } = useSource(server);
  const mayAsk = token() || (state && !failure?.needsSignIn);
  return html`<${Health} state=${state} failure=${failure} />${mayAsk && html`<${ProblemCount} />`}`;
}

function ProblemCount() {
  const { total, errors, failure } = useSource(problems());
  if (!total || failure) return null;
  return html`<a class="problems ${errors ? "bad" : ""}" href="#/">
    ${count(total)} ${total === 1 ? "problem" : "problems"}</a>`;
}

/** @param {{state: any, failure: any}} props */
function Health({ state, failure }) {
  const trouble = state ? troubleOf(state) : "";
  const name = state?.node.node_id ?? document.body.dataset.node;
  // Anonymous users may not read the state while access control is on.
  const isDenied = failure?.status === 401 || failure?.status === 403;
  if (isDenied || !(state || failure)) return html`<a href="#/">${name}</a>`;
  const word = failure ? "No response" : trouble ? "Unhealthy" : "Healthy";
  return html`<a href="#/" title=${trouble}>
    <strong class=${word === "Healthy" ? "good" : "bad"}>${word}</strong> ${name}</a>`;
}

/** Hide the links to views of which the user's roles include nothing. */
function useAllowedLinks() {
  const own = useSource(grants()).value;
  useEffect(() => {
    for (const link of side.querySelectorAll("a")) {
      if (link.hash === "#/create") link.hidden = own?.createsObjects === false;
      if (link.hash === "#/kubernetes/core/nodes") link.hidden = own?.listsNodes === false;
      const [namespaced, ofCluster] = [RESOURCES[link.hash], CLUSTER_RESOURCES[link.hash]];
      if (!namespaced && !ofCluster) continue;
      const mayRead = (resource, isNamespaced) => resource && own?.mayRead(resource, isNamespaced);
      link.hidden = own !== null && !mayRead(namespaced, true) && !mayRead(ofCluster, false);
    }
    for (const heading of side.querySelectorAll("h2")) {
      heading.hidden = !heading.parentElement?.querySelector("a:not([hidden])");
    }
  }, [own]);
}

/** Shows the signed-in user. */
function Session() {
  useSession();
  useAllowedLinks();
  // The sign-in returns to the current view.
  useRoute();
  const used = token();
  const status = useSource(server).failure?.status;
  const isReached = status === undefined || status === 403;
  const [user, setUser] = useState(/** @type {any} */ (null));
  useEffect(() => setUser(null), [used]);
  useEffect(() => {
    if (!used || !isReached) return;
    call("api/v1/access/user").then(
      (found) => {
        if (token() !== used) return;
        setUser(found);
        // Without access control, this API does not tell service accounts apart.
        setDraftOwner(found.method === "anonymous" ? "" : found.user);
      },
      () => {},
    );
  }, [used, isReached]);
  if (!used) return html`<a href=${signInAddress()}>Sign in</a>`;
  return html`${user && html`<${User} user=${user} />`}
    <button onClick=${() => void signOut()}>Sign out</button>`;
}

/** @param {{user: {is_on: boolean, user: string, groups: string[]}}} props */
function User({ user: { is_on: isOn, user, groups } }) {
  const name = user === OWNER ? "the server's owner" : user;
  return html`<div class="user" title=${groups.join(", ")}>Signed in as <strong>${name}</strong>
    ${!isOn && html`<br />Access control is off`}</div>`;
}
