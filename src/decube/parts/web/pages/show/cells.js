// The cells of kubectl's tables. Ages in them are relative to the time when the row was sent.
import { html } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { to } from "../core/router.js";
import { State } from "./basics.js";
import { visible } from "./text.js";
import { Age, secondsOf } from "./time.js";

const STATES = ["Status", "Phase", "Conditions", "Type", "Reason"];
const AGES = ["Last Seen", "First Seen"];
const AGO = /^(.*)\((\w+) ago\)$/;

/** @typedef {import("../core/kubernetes.js").Row} Row */

/** @param {Row} row @param {string} text */
function momentOf(row, text) {
  return new Date(row.at - secondsOf(text) * 1000).toISOString();
}

/** @param {Row} row @param {number} index */
function textOf(row, index) {
  return String(row.cells[index] ?? "");
}

/**
 * Return a column of a table for a column of kubectl.
 * @param {{name: string, priority: number}} definition
 * @param {number} index
 * @returns {import("./table.js").Column<Row>}
 */
export function columnOf({ name, priority }, index) {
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
      value: (row) => Math.round(secondsOf(textOf(row, index)) - row.at / 1000) || 0,
      text: () => "",
      width: 7,
      cell: (row) => {
        const text = textOf(row, index);
        return secondsOf(text) >= 0 ? html`<${Age} of=${momentOf(row, text)} />` : text;
      },
    };
  }
  const value = (row) => row.cells[index] ?? "";
  if (name === "Restarts") return { name, isExtra, value, cell: (row) => restarts(row, index) };
  if (name === "Object") return { name, isExtra, value, cell: (row) => about(row, index) };
  if (name === "Message") {
    return { name, isExtra, isProse: true, value, cell: (row) => visible(textOf(row, index)) };
  }
  if (!STATES.includes(name)) return { name, isExtra, value };
  const isState = name !== "Type";
  return { name, isExtra, isState, value, cell: (row) => html`<${State}>${row.cells[index]}<//>` };
}

/** Such as "2 (25s ago)". @param {Row} row @param {number} index */
function restarts(row, index) {
  const [, number, ago] = AGO.exec(textOf(row, index)) ?? [];
  if (!ago || Number.isNaN(secondsOf(ago))) return textOf(row, index);
  return html`${number}(<${Age} of=${momentOf(row, ago)} /> ago)`;
}

/** The involved object of an event, such as "pod/web". @param {Row} row @param {number} index */
function about(row, index) {
  const text = textOf(row, index);
  const [kindName, name] = text.split("/");
  const kind = kinds.all.find((candidate) => candidate.kind.toLowerCase() === kindName);
  if (!name || !kind) return text;
  const namespace = (kind.isNamespaced && row.metadata.namespace) || "-";
  const path = ["kubernetes", kind.group || "core", kind.resource, namespace, name];
  return html`<a href=${to(path)}>${text}</a>`;
}
