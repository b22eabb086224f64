// Shortcuts: g and a letter open a view, / filters, j and k move, ? explains.
import { go } from "./router.js";
import { has } from "./server.js";

const AFTER_G_MS = 1_000;
const OFF = "decube.no-shortcuts";

/** @type {[string, string, string][]} the letter after g, the view, and its name */
export const SHORTCUTS = [
  ["o", "#/", "Overview"],
  ["p", "#/kubernetes/core/pods", "Pods"],
  ["d", "#/kubernetes/apps/deployments", "Deployments"],
  ["n", "#/kubernetes/core/nodes", "Nodes"],
  ["s", "#/kubernetes/core/services", "Services"],
  ["e", "#/kubernetes/core/events", "Events"],
  ["r", "#/runs", "Runs"],
  ["j", "#/jobs", "Jobs"],
  ["k", "#/keys", "Keys"],
  ["l", "#/leases", "Leases"],
];

/** Speech input presses letters too, so users can turn the shortcuts off (WCAG 2.1.4). */
export function areKeysOn() {
  return localStorage.getItem(OFF) === null;
}

/** @param {boolean} isOn */
export function setKeysOn(isOn) {
  if (isOn) localStorage.removeItem(OFF);
  else localStorage.setItem(OFF, "yes");
}

export function showHelp() {
  /** @type {HTMLDialogElement} */ (document.getElementById("shortcuts")).showModal();
}

export function followKeys() {
  let lastG = Number.NEGATIVE_INFINITY;
  /** @param {KeyboardEvent} event */
  const pressed = (event) => {
    const target = /** @type {HTMLElement} */ (event.target);
    const isTyping =
      /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName) ||
      target.closest(".terminal, .cm-editor") !== null;
    // A shortcut would leave the view, and so end what its dialog is doing.
    if (target.closest(".modal")) return;
    if (event.key === "Escape" && isTyping) target.blur();
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !areKeysOn()) return;
    const shortcut = SHORTCUTS.find(([letter]) => letter === event.key);
    if (shortcut && performance.now() - lastG < AFTER_G_MS) go(addressOf(shortcut[1]));
    else if (event.key === "/") document.getElementById("search")?.focus();
    else if (event.key === "?") showHelp();
    else if (event.key === "j" || event.key === "k") move(event.key === "j" ? 1 : -1);
    else if (event.key !== "g") return;
    lastG = event.key === "g" ? performance.now() : Number.NEGATIVE_INFINITY;
    event.preventDefault();
  };
  addEventListener("keydown", pressed);
}

/** Servers without the Kubernetes API have other pods. @param {string} target */
function addressOf(target) {
  return target.endsWith("/pods") && !has("kubernetes") ? "#/pods" : target;
}

/** Focus the next row. @param {number} by */
function move(by) {
  const rows = /** @type {HTMLElement[]} */ ([...document.querySelectorAll("a.row")]);
  const current = rows.indexOf(/** @type {HTMLElement} */ (document.activeElement));
  rows[Math.max(0, Math.min(rows.length - 1, current + by))]?.focus();
}
