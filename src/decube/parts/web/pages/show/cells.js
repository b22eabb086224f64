// The cells of kubectl's tables. Their ages are texts of the moment when a row was sent.
import { html } from "../core/html.js";
import { to } from "../core/router.js";
import { State } from "./basics.js";
import { Age, secondsOf } from "./time.js";

const STATES = ["Status", "Phase", "Conditions", "Type", "Reason"];
const AGES = ["Last Seen", "First Seen"];
const AGO = /^(.*)\((\w+) ago\)$/;

/** @typedef {import("../core/kubernetes.js").Row} Row */

/** @param {Row} row @param {string} text */
function momentOf(row, text) {
  return new Date(row.at - secondsOf(text) * 1000).toISOString();
}

/** @param {Row} row @param {number} place */
function textOf(row, place) {
  return String(row.cells[place] ?? "");
}

/**
 * Return a column of a table for a column of kubectl.
 * @param {{name: string, priority: number}} definition
 * @param {number} place
 * @returns {import("./table.js").Column<Row>}
 */
export function columnOf({ name, priority }, place) {
  const isExtra = priority > 0 && !["Node", "Message"].includes(name);
  if (name === "Age") {
    return {
      name,
      isExtra,
      value: (row) => -Date.parse(row.metadata.creationTimestamp),
      text: () => "",
      width: 7,
      cell: (row) => html`<${Age} of=${row.metadata.creationTimestamp} />`,
    };
  }
  if (AGES.includes(name)) {
    return {
      name,
      isExtra,
      value: (row) => Math.round(secondsOf(textOf(row, place)) - row.at / 1000) || 0,
      text: () => "",
      width: 7,
      cell: (row) => {
        const text = textOf(row, place);
        return secondsOf(text) >= 0 ? html`<${Age} of=${momentOf(row, text)} />` : text;
      },
    };
  }
  const value = (row) => row.cells[place] ?? "";
  if (name === "Restarts") return { name, isExtra, value, cell: (row) => restarts(row, place) };
  if (name === "Object") return { name, isExtra, value, cell: (row) => about(row, place) };
  if (!STATES.includes(name)) return { name, isExtra, value };
  const isState = name !== "Type";
  return { name, isExtra, isState, value, cell: (row) => html`<${State}>${row.cells[place]}<//>` };
}

/** Such as "2 (25s ago)". @param {Row} row @param {number} place */
function restarts(row, place) {
  const [, number, ago] = AGO.exec(textOf(row, place)) ?? [];
  if (!ago || Number.isNaN(secondsOf(ago))) return textOf(row, place);
  return html`${number}(<${Age} of=${momentOf(row, ago)} /> ago)`;
}

/** What an event is about, such as "pod/web". @param {Row} row @param {number} place */
function about(row, place) {
  const [kind, name] = textOf(row, place).split("/");
  const group = { deployment: "apps", replicaset: "apps", statefulset: "apps", daemonset: "apps" };
  const isKnown = kind in group || ["pod", "node", "service"].includes(kind);
  if (!name || !isKnown) return textOf(row, place);
  const namespace = kind === "node" ? "-" : (row.metadata.namespace ?? "-");
  const path = ["kubernetes", group[/** @type {"deployment"} */ (kind)] ?? "core", `${kind}s`];
  return html`<a href=${to([...path, namespace, name])}>${textOf(row, place)}</a>`;
}
