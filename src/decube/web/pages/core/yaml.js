// Writes JSON data as YAML, in the order and style of kubectl.

const PLAIN = /^[A-Za-z_/][A-Za-z0-9_./@+=,()%-]*(?: [A-Za-z0-9_./@+=,()%-]+)*$/;
const WORDS = /^(?:y|n|yes|no|on|off|true|false|null|~)$/i;
const RAW = /** @type {any} */ (JSON);

/** Return an object as YAML without its managed fields, the most useful fields first. */
export function objectText({ apiVersion, kind, metadata, spec, status, ...rest }) {
  const { name, namespace, labels, annotations, managedFields, ...others } = metadata;
  // A dry run has the version elsewhere, which a diff would show.
  const { resourceVersion } = metadata;
  const ordered = { name, namespace, labels, annotations, resourceVersion, ...others };
  return toYaml({ apiVersion, kind, metadata: ordered, spec, ...rest, status }).trimStart();
}

/** Return a JSON number. A 64-bit integer keeps its digits if the browser has `JSON.rawJSON`. */
export function parseExactNumber(text) {
  const number = Number(text);
  return Number.isSafeInteger(number) ? number : (RAW.rawJSON?.(text) ?? number);
}

/** Like `JSON.parse`, but 64-bit integers are not rounded. @param {string} text */
export function parseExactJson(text) {
  const revive = (_key, value, context) =>
    Number.isInteger(value) && context ? parseExactNumber(context.source) : value;
  // A reviver is slow, and shorter integers are exact without it.
  return JSON.parse(text, /\d{16}/.test(text) ? /** @type {any} */ (revive) : undefined);
}

/**
 * @param {unknown} value
 * @param {string} [indent]
 * @returns {string}
 */
export function toYaml(value, indent = "") {
  if (Array.isArray(value)) {
    if (!value.length) return " []\n";
    return `\n${value.map((element) => `${indent}-${item(element, indent)}`).join("")}`;
  }
  if (value !== null && typeof value === "object" && !RAW.isRawJSON?.(value)) {
    const entries = Object.entries(value).filter(([, element]) => element !== undefined);
    if (!entries.length) return " {}\n";
    return `\n${entries.map(([key, element]) => entry(key, element, indent)).join("")}`;
  }
  return typeof value === "string" ? text(value, indent) : ` ${JSON.stringify(value)}\n`;
}

/** @param {string} key @param {unknown} value @param {string} indent */
function entry(key, value, indent) {
  // Lists start below their key, not further right.
  const inner = Array.isArray(value) ? indent : `${indent}  `;
  return `${indent}${scalar(key)}:${toYaml(value, inner)}`;
}

/**
 * An item of a list. The first line of a map follows the dash.
 * @param {unknown} value @param {string} indent
 */
function item(value, indent) {
  const written = toYaml(value, `${indent}  `);
  return written.startsWith("\n") ? ` ${written.slice(indent.length + 3)}` : written;
}

/** @param {string} value @param {string} indent */
function text(value, indent) {
  const isBlock =
    value.includes("\n") && !/[^\n\x20-\x7e\xa0-\ufffd]/.test(value) && !/^\s|[ \t]\n/.test(value);
  if (!isBlock) return ` ${scalar(value)}\n`;
  const ends = value.endsWith("\n") ? (value.endsWith("\n\n") ? "+" : "") : "-";
  const lines = value.replace(/\n$/, "").split("\n");
  const inner = indent || "  ";
  return ` |${ends}\n${lines.map((line) => (line ? `${inner}${line}` : "")).join("\n")}\n`;
}

/** @param {string} value */
function scalar(value) {
  return PLAIN.test(value) && !WORDS.test(value) ? value : JSON.stringify(value);
}
