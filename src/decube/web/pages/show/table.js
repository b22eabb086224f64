// A table that stays fast with tens of thousands of rows: only the visible ones exist.
import { html, useMemo, useState } from "../core/html.js";
import { route, setQuery } from "../core/router.js";
import { State, useIsNarrow } from "./basics.js";
import { Ordering } from "./order.js";
import { Rows } from "./rows.js";
import { Age } from "./time.js";
import { WrappedRows } from "./wrapped_rows.js";

const HIDDEN = "decube.hidden.";
const NOTHING = "There is nothing here yet.";

/**
 * @template T
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: T) => any} value what is sorted, and searched without a text
 * @property {(row: T) => string} [text] what is searched
 * @property {(row: T) => any} [cell] what is shown, if it is not the value
 * @property {number} [width] in characters, if the text does not give it
 * @property {boolean} [isState] next to the name on narrow screens
 * @property {boolean} [isProse] has sentences, which wrap instead of being cut
 * @property {boolean} [isExtra] hidden at first
 */

/**
 * @template T
 * @param {{
 *   name: string,
 *   columns: Column<T>[],
 *   rows: T[],
 *   keyOf: (row: T) => string,
 *   linkOf?: (row: T) => string,
 *   empty?: any,
 *   tools?: any,
 *   isCut?: boolean,
 *   sort?: string,
 * }} props `name` identifies the choice of columns, `sort` the usual order
 */
export function DataTable(props) {
  const { name, columns, rows, keyOf, linkOf, empty = NOTHING, tools, isCut, sort = "" } = props;
  const { query } = route();
  const search = query.get("q") ?? "";
  const [sortName, isDown] = sortOf(query.get("sort") || sort);
  const [hidden, setHidden] = useState(() => hiddenOf(name, columns));
  const isNarrow = useIsNarrow();
  const shown = useMemo(() => {
    const chosen = columns.filter((column) => !hidden.includes(column.name));
    return isNarrow ? inNarrowOrder(chosen) : chosen;
  }, [columns, hidden, isNarrow]);
  const ordering = useMemo(() => new Ordering(keyOf), []);
  const found = useMemo(
    () => ordering.apply(rows, columns, { search, column: sortName, isDown }),
    [rows, columns, search, sortName, isDown],
  );
  const Layout = isNarrow || shown.some((column) => column.isProse) ? WrappedRows : Rows;
  /** @param {string} column */
  const toggle = (column) => {
    const next = hidden.includes(column)
      ? hidden.filter((hiddenName) => hiddenName !== column)
      : [...hidden, column];
    localStorage.setItem(HIDDEN + name, JSON.stringify(next));
    setHidden(next);
  };
  return html`
    <div class="filters" role="search">
      <input type="search" id="search" placeholder="Filter  /" aria-label="Filter rows"
        value=${search} onInput=${(event) => setQuery({ q: event.target.value })} />
      ${tools}
      <span class="soft" aria-live="polite">
        ${countOf(found.length, rows.length)}${isCut && ", and more that are not read"}</span>
      <details class="menu">
        <summary>Columns</summary>
        <div>${columns.map(
          (column) => html`<label key=${column.name}>
          <input type="checkbox" checked=${!hidden.includes(column.name)}
            onChange=${() => toggle(column.name)} />
          ${column.name}</label>`,
        )}</div>
      </details>
    </div>
    ${
      found.length === 0
        ? html`<div class="note">${rows.length ? "No row matches the filter." : empty}</div>`
        : html`<${Layout} columns=${shown} rows=${found} keyOf=${keyOf} linkOf=${linkOf}
            sortName=${sortName} isDown=${isDown} />`
    }
  `;
}

/** On a phone the state follows the name. @template T @param {Column<T>[]} columns */
function inNarrowOrder(columns) {
  const rankOf = (column) => (column.isState ? 0 : column.name === "Namespace" ? 2 : 1);
  return [...columns.slice(0, 1), ...columns.slice(1).sort((a, b) => rankOf(a) - rankOf(b))];
}

/** A column with ages, which sorts the newest first. */
export function ageColumn(name, timeOf) {
  return {
    name,
    value: (row) => -Date.parse(timeOf(row)),
    text: () => "",
    width: 7,
    cell: (row) => html`<${Age} of=${timeOf(row)} />`,
  };
}

/** A column with coloured states. */
export function stateColumn(name, stateOf) {
  return {
    name,
    value: stateOf,
    isState: true,
    cell: (row) => html`<${State}>${stateOf(row)}<//>`,
  };
}

/** @param {string} name @param {Column<any>[]} columns @returns {string[]} */
function hiddenOf(name, columns) {
  const kept = localStorage.getItem(HIDDEN + name);
  return kept
    ? JSON.parse(kept)
    : columns.filter((column) => column.isExtra).map((column) => column.name);
}

/** @param {string} text @returns {[string, boolean]} */
function sortOf(text) {
  return text.startsWith("-") ? [text.slice(1), true] : [text, false];
}

/** @param {number} found @param {number} all */
function countOf(found, all) {
  return `${found === all ? "" : `${found} of `}${all} ${all === 1 ? "row" : "rows"}`;
}
