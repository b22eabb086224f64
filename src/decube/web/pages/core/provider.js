// The OIDC authorization code flow: the tab is redirected to the provider, and returns with a code.
import { call } from "./api.js";
import { storeDrafts } from "./drafts.js";
import { setToken } from "./session.js";

/** The storage key of state, nonce and PKCE verifier, which bind the sign-in to this tab. */
const KEPT = "decube.sign-in";

/** The redirect URI: the URL of the page without its fragment. */
const page = new URL(".", document.baseURI).href;

/** @typedef {{issuer: string, name: string}} Provider */

/** @returns {Promise<Provider[]>} */
export async function providers() {
  return (await call("api/v1/web/providers")).providers;
}

/** Redirect to a provider. @param {Provider} provider @param {string} back a view */
export async function leaveFor({ issuer, name }, back) {
  const started = await call("api/v1/web/sign-ins", { method: "POST", body: { issuer, page } });
  const { address, ...secrets } = started;
  sessionStorage.setItem(KEPT, JSON.stringify({ ...secrets, issuer, name, back }));
  storeDrafts();
  location.assign(address);
}

/** @type {URLSearchParams | null} */
let returned = null;

/** Save the provider's query parameters, and remove them from the URL. */
export function takeReturned() {
  const query = new URLSearchParams(location.search);
  if (!query.has("state") || !(query.has("code") || query.has("error"))) return;
  history.replaceState(null, "", `${page}#/sign-in`);
  returned = query;
}

/** Whether this page was opened by a provider and has not used its response yet. */
export function hasReturned() {
  return returned !== null;
}

/** Use the provider's response once, and return the view to go back to. Throws an error. */
export async function finish() {
  const query = returned;
  returned = null;
  const kept = JSON.parse(sessionStorage.getItem(KEPT) ?? "{}");
  sessionStorage.removeItem(KEPT);
  // Others can send links, but do not know the state.
  if (!query || !kept.state || query.get("state") !== kept.state) {
    throw new Error("this sign-in did not begin in this tab: begin again");
  }
  const { issuer, name, nonce, verifier, back } = kept;
  if ((query.get("iss") ?? issuer) !== issuer) {
    throw new Error(`the response is not from ${name}: begin again`);
  }
  const code = query.get("code");
  if (!code) {
    const reason = query.get("error_description") ?? query.get("error");
    throw new Error(`${name} rejected the sign-in: ${reason}`);
  }
  const body = { issuer, page, code, nonce, verifier };
  setToken((await call("api/v1/web/sign-ins/return", { method: "POST", body })).token);
  return String(back);
}
