// The cells of kubectl's tables. Ages in them are relative to the time when the row was sent.
import { html } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { quantity } from "../core/quantity.js";
import { toObject } from "../core/router.js";
import { State } from "./basics.js";
import { visible } from "./text.js";
import { Age, secondsOf } from "./time.js";

const STATES = ["Status", "Phase", "Conditions", "Type", "Reason"];
const AGES = ["Last Seen", "First Seen", "Last Schedule"];
const AGO = /^(.*)\((\w+) ago\)$/;

/** @typedef {import("../core/kubernetes.js").Row} Row */
/** @typedef {{name: string, priority: number, type?: string}} Definition */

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
 * @param {Definition} definition @param {number} index @param {Definition[]} definitions
 * @returns {import("./table.js").Column<Row>}
 */
export function columnOf({ name, priority }, index, definitions) {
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
  const numeric = numericColumnOf(definitions, index);
  if (numeric) return { name, isExtra, ...numeric };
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

/**
 * Return how ages, durations and sizes are sorted and shown, null for another column.
 * @param {Definition[]} definitions @param {number} index
 */
export function numericColumnOf(definitions, index) {
  const { name, type } = definitions[index];
  const isAge = type === "date" || AGES.includes(name);
  if (!isAge && name !== "Duration" && name !== "Capacity") return null;
  const parse = name === "Capacity" ? quantity : secondsOf;
  const status = definitions.findIndex((definition) => definition.name === "Status");
  const advances = (row) =>
    (isAge || (name === "Duration" && row.cells[status] === "Running")) &&
    secondsOf(textOf(row, index)) >= 0;
  return {
    width: isAge ? 7 : undefined,
    text: (row) => (advances(row) ? "" : textOf(row, index)),
    value: (row) => {
      const text = textOf(row, index);
      if (!text || text.startsWith("<")) return Number.NaN;
      if (isAge && advances(row)) return Math.round(parse(text) - row.at / 1000);
      const number = parse(text) + (advances(row) ? (Date.now() - row.at) / 1000 : 0);
      // "Created At" has timestamps, and a custom resource any text.
      return Number.isNaN(number) ? text : number;
    },
    cell: (row) => {
      const text = textOf(row, index);
      return advances(row) ? html`<${Age} of=${momentOf(row, text)} />` : text;
    },
  };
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
  const namespace = kind.isNamespaced ? row.metadata.namespace : "";
  return html`<a href=${toObject(kind, { namespace, name })}>${text}</a>`;
}
