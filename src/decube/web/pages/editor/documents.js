// Reads YAML as kubectl does, and finds the lines that errors are about.
import { parseExactNumber } from "../core/yaml.js";
import {
  boolYaml11Tag,
  constructFromEvents,
  defineScalarTag,
  EVENT_ID,
  FAILSAFE_SCHEMA,
  getScalarValue,
  mergeTag,
  NOT_RESOLVED,
  nullYaml11Tag,
  parseEvents,
} from "../libraries/js-yaml.js";
import { invalidQuantities } from "./quantities.js";

/** @typedef {{line?: number, message: string, isSyntax?: boolean}} LineError */

const CHARACTERS_MAX = 8_000_000;
/** Aliases can expand a small text to a huge object. */
const VALUES_MAX = 1_000_000;
const INTEGER = /^([-+]?)(0b[01]+|0o[0-7]+|0x[0-9a-f]+|0|[1-9][0-9]*)$/i;
const FLOAT = /^[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)(e[-+]?[0-9]+)?$/i;

/** Go's `yaml.v2`: `0644` is octal and `yes` is true, but `22:22` and dates are strings. */
const KUBECTL = FAILSAFE_SCHEMA.withTags(
  nullYaml11Tag,
  boolYaml11Tag,
  mergeTag,
  ["int", "float"].map((name) =>
    defineScalarTag(`tag:yaml.org,2002:${name}`, {
      implicit: true,
      implicitFirstChars: [..."+-.0123456789"],
      resolve: resolveNumber,
      identify: () => false,
    }),
  ),
);

/** @param {string} source */
function resolveNumber(source) {
  const digits = source.replaceAll("_", "").replace(/^([-+]?)0([0-7]+)$/, "$10o$2");
  const [, sign, integer] = INTEGER.exec(digits) ?? [];
  if (integer) return parseExactNumber(`${sign === "-" ? "-" : ""}${BigInt(integer)}`);
  return FLOAT.test(digits) && Number.isFinite(Number(digits)) ? Number(digits) : NOT_RESOLVED;
}

/** One object of a text. */
export class YamlDocument {
  /**
   * @param {any} object
   * @param {() => Map<string, number>} lines by path, such as `.spec.containers.0.image`
   */
  constructor(object, lines, prefix = "") {
    this.object = object;
    this.lines = lines;
    this.prefix = prefix;
  }

  /** Return the items of a List, or this document. @returns {YamlDocument[]} */
  flatten() {
    const { kind, items } = this.object;
    if (!String(kind).endsWith("List") || !Array.isArray(items)) return [this];
    return items.map((item, index) => new YamlDocument(item ?? {}, this.lines, `.items.${index}`));
  }

  /** Return the line of a field such as `spec.ports[0].name`, or of its nearest parent. */
  lineOf(field = "") {
    const lines = this.lines();
    let path = `${this.prefix}.${field.replace(/\[(.*?)\]/g, ".$1")}`;
    while (path && !lines.has(path)) path = path.slice(0, path.lastIndexOf("."));
    return lines.get(path);
  }

  /**
   * Return the errors of fields in a failure. Those of decoding have no causes, only a message.
   * @param {{message: string, causes?: import("../core/api.js").Failure["causes"]}} failure
   * @returns {LineError[]}
   */
  errorsOf({ message, causes = [] }) {
    if (causes.some(({ field }) => field)) return causes.map((cause) => this.#errorOf(cause));
    const quantities = /quantities must match/.test(message) ? invalidQuantities(this.object) : [];
    if (quantities.length) return quantities.map((cause) => this.#errorOf(cause));
    const unknown = [...message.matchAll(/unknown field "(.*?)"/g)];
    if (unknown.length) {
      return unknown.map(([text, field]) => ({ line: this.lineOf(field), message: text }));
    }
    const mistyped = /cannot unmarshal (.*) into Go struct field \w*\.(\S+) of type (\S+)/;
    const [, actual, field, expected] = mistyped.exec(message) ?? [];
    if (!field) return [{ message }];
    const text = `${field}: expected ${expected}, found ${actual}`;
    return [{ line: this.#lineWithoutIndexes(field), message: text }];
  }

  /** @param {{field?: string, message: string}} cause */
  #errorOf({ field, message }) {
    // This is how Go prints the path of the whole object.
    if (!field || field === "<nil>") return { message };
    return { line: this.lineOf(field), message: `${field}: ${message}` };
  }

  /** Go's type errors have no indexes. With several candidates, the line is that of their list. */
  #lineWithoutIndexes(field) {
    const { prefix } = this;
    const paths = [...this.lines().keys()]
      .filter((path) => path.startsWith(`${prefix}.`))
      .map((path) => path.slice(prefix.length + 1))
      .filter((path) => path === field || path.replace(/\.\d+(?=\.)/g, "") === field);
    return this.lineOf(paths.length === 1 ? paths[0] : field);
  }
}

/** The text cannot be sent. */
export class Rejection extends Error {
  /** @param {LineError[]} errors */
  constructor(errors) {
    super(errors[0].message);
    this.errors = errors;
  }
}

/** Return the documents that are not empty. Throws `Rejection`. @param {string} text */
export function parseDocuments(text) {
  if (text.length > CHARACTERS_MAX) throw new Rejection([{ message: "the text exceeds 8 MB" }]);
  try {
    const events = parseEvents(text, {});
    const values = constructFromEvents(events, { source: text, schema: KUBECTL });
    let count = 0;
    JSON.stringify(values, (_key, value) => {
      if (++count > VALUES_MAX) throw new Error("the text expands to more than a million values");
      return value;
    });
    let lines;
    return values
      .map((value, index) => {
        const ownLines = () => {
          lines ??= linesByPath(text, events);
          return lines[index];
        };
        return new YamlDocument(value, ownLines);
      })
      .filter(({ object }) => object !== null);
  } catch (error) {
    const { reason, message, mark } = /** @type {any} */ (error);
    const line = mark && mark.line + 1;
    throw new Rejection([{ line, message: reason ?? message, isSyntax: true }]);
  }
}

/** @param {string} text @returns {LineError[]} */
export function syntaxErrors(text) {
  try {
    parseDocuments(text);
    return [];
  } catch (error) {
    return /** @type {Rejection} */ (error).errors;
  }
}

/** Return the lines of each document's fields. @param {string} text @param {any[]} events */
function linesByPath(text, events) {
  /** @type {Map<string, number>[]} */
  const documents = [];
  /** @type {{type: number, path: string, children: number, key?: string}[]} */
  const parents = [];
  let line = 1;
  let position = 0;
  for (const event of events) {
    const { type } = event;
    const parent = parents[parents.length - 1];
    if (type === EVENT_ID.POP) parents.pop();
    else if (type === EVENT_ID.DOCUMENT) {
      documents.push(new Map());
      parents.push({ type, path: "", children: 0 });
    } else {
      const start = event.start ?? event.valueStart ?? event.anchorStart;
      for (; position < start; position += 1) if (text[position] === "\n") line += 1;
      const index = parent.children++;
      if (parent.type === EVENT_ID.SEQUENCE) parent.key = String(index);
      if (parent.type === EVENT_ID.MAPPING && index % 2 === 0) {
        parent.key = type === EVENT_ID.SCALAR ? getScalarValue(text, event) : "?";
      }
      const path = parent.type === EVENT_ID.DOCUMENT ? "" : `${parent.path}.${parent.key}`;
      const lines = documents[documents.length - 1];
      if (!lines.has(path)) lines.set(path, line);
      if (type === EVENT_ID.MAPPING || type === EVENT_ID.SEQUENCE) {
        parents.push({ type, path, children: 0 });
      }
    }
  }
  return documents;
}
