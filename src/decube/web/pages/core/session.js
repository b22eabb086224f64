// The token of this tab. It ends with the tab, and never appears in an address.
//
// A new tab gets it from the open ones. Their channel reaches only pages of the same scheme, host and
// port. A cookie would also go to other ports and with forged requests, and localStorage would outlive
// the last tab.
import { useLayoutEffect, useState } from "./html.js";

const NAME = "decube.token";

/** @type {Set<() => void>} */
const listeners = new Set();
let changes = 0;
let lastRejection = "";

/** Servers below different prefixes of one proxy have different sessions. */
const otherTabs = new BroadcastChannel(`${NAME} ${new URL(".", document.baseURI).pathname}`);
otherTabs.onmessage = ({ data: { isAsking, offered, ended, reason } }) => {
  const own = token();
  if (isAsking && own) otherTabs.postMessage({ offered: own });
  if (offered && !own) store(offered);
  if (ended && ended === own) store("", reason);
};
if (!token()) otherTabs.postMessage({ isAsking: true });

/** @returns {string} "" without a session */
export function token() {
  return sessionStorage.getItem(NAME) ?? "";
}

/** Why the server rejected the last token; "" during a session and after a sign-out. */
export function rejection() {
  return lastRejection;
}

/**
 * Sign in, also in the tabs without a session.
 * @param {string} text "" ends the session in all tabs
 * @param {string} [reason] why it ends, unless the user signs out
 */
export function setToken(text, reason = "") {
  otherTabs.postMessage(text ? { offered: text } : { ended: token(), reason });
  store(text, reason);
}

/** @param {string} text */
function store(text, reason = "") {
  lastRejection = reason;
  if (text) sessionStorage.setItem(NAME, text);
  else sessionStorage.removeItem(NAME);
  changes += 1;
  for (const listener of [...listeners]) listener();
}

/**
 * Call a function after each sign-in and sign-out.
 * @param {() => void} listener
 */
export function onSession(listener) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Render a component again after each sign-in and sign-out. Returns their number. */
export function useSession() {
  const [, draw] = useState(changes);
  useLayoutEffect(() => onSession(() => draw(changes)), []);
  return changes;
}

/** Encode a header as a subprotocol, because browsers send no headers with WebSockets. @param {string} text */
function encoded(text) {
  return btoa(text).replace(/=+$/, "").replaceAll("+", "-").replaceAll("/", "_");
}

/** The WebSocket subprotocols that carry headers. @param {string} [accept] @returns {string[]} */
export function headerProtocols(accept) {
  const used = token();
  return [
    ...(used ? [`base64url.bearer.authorization.k8s.io.${encoded(used)}`] : []),
    ...(accept ? [`base64url.accept.decube.${encoded(accept)}`] : []),
  ];
}
