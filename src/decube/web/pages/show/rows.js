// Virtual scrolling: renders only the visible rows of a table. Each is a grid of its own, which the
// browser arranges without the others. Tables without their own layout need explicit roles.
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../core/html.js";
import { setQuery } from "../core/router.js";
import { digitPx, fitted, MARGIN, MARGIN_OF_CELLS, sum, tracksOf, widthsOf } from "./widths.js";

const ROW_PX = 34;
/** Drawn above and below the visible ones, for the time until the next frame. */
const MORE_ROWS = 8;

/**
 * @typedef {object} RowsProps
 * @property {import("./table.js").Column<any>[]} columns
 * @property {any[]} rows
 * @property {(row: any) => string} keyOf
 * @property {(row: any) => string} [linkOf]
 * @property {string} sortName
 * @property {boolean} isDown
 */

/** @param {RowsProps} props */
export function Rows({ columns, rows, keyOf, linkOf, sortName, isDown }) {
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [first, setFirst] = useState(0);
  const [height, setHeight] = useState(800);
  const [space, setSpace] = useState(Number.POSITIVE_INFINITY);
  const measure = () => {
    if (!box.current) return;
    const top = Math.floor(box.current.scrollTop / ROW_PX) - MORE_ROWS;
    // Even, so that half as many steps draw something.
    setFirst(Math.max(0, top - (top % 2)));
    setHeight(box.current.clientHeight);
    setSpace(Math.floor(box.current.clientWidth / digitPx()));
  };
  useLayoutEffect(measure, [rows.length]);
  useEffect(() => {
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, []);
  const widths = useMemo(
    () => fitted(widthsOf(columns, rows), space),
    [columns.map((column) => column.name).join(), Math.ceil(Math.log2(rows.length)), space],
  );
  const drawn = useRef({ widths, columns, rows: new Map() });
  const start = Math.min(first, Math.max(0, rows.length - MORE_ROWS));
  const visible = rows.slice(start, start + Math.ceil(height / ROW_PX) + 2 * MORE_ROWS);
  const after = rows.length - start - visible.length;
  // Reuse the nodes of rows that stay visible, so that they are not compared.
  const isSame = drawn.current.columns === columns && drawn.current.widths === widths;
  const before = isSame ? drawn.current.rows : new Map();
  drawn.current = { widths, columns, rows: new Map() };
  const draw = (row, index) => {
    const cached = before.get(row);
    const rendered =
      cached?.props["aria-rowindex"] === index
        ? cached
        : html`<tr key=${keyOf(row)} role="row" aria-rowindex=${index}>
            ${columns.map((column, columnIndex) =>
              cell(column, row, widths[columnIndex], columnIndex === 0 ? linkOf?.(row) : undefined),
            )}</tr>`;
    drawn.current.rows.set(row, rendered);
    return rendered;
  };
  return html`<div class="rows" ref=${box} onScroll=${measure}
      tabindex="0" role="region" aria-label="Rows">
    <table role="table" aria-rowcount=${rows.length + 1}
      style=${{ minWidth: `${sum(widths)}ch`, "--columns": tracksOf(widths, space) }}>
      <${Head} columns=${columns} sortName=${sortName} isDown=${isDown} />
      <tbody role="rowgroup" style=${{
        paddingTop: `${start * ROW_PX}px`,
        paddingBottom: `${after * ROW_PX}px`,
      }}>${visible.map((row, index) => draw(row, start + index + 2))}</tbody>
    </table>
  </div>`;
}

/**
 * A cell. Only one with a text that may be too long is cut, because each cut takes time to paint.
 * @param {import("./table.js").Column<any>} column @param {any} row
 * @param {number} width @param {string} [href]
 */
function cell(column, row, width, href) {
  const content = column.cell ? column.cell(row) : column.value(row);
  const space = width - (column.cell ? MARGIN_OF_CELLS : MARGIN);
  const isLong = !column.width && String(column.value(row)).length > space;
  return html`<td key=${column.name} role="cell" class=${isLong ? "long" : undefined}
    title=${isLong && !column.cell ? content : undefined}>${
      href ? html`<a class="row" href=${href}>${content}</a>` : content
    }</td>`;
}

/** @param {{columns: any[], sortName: string, isDown: boolean}} props */
export function Head({ columns, sortName, isDown }) {
  const mark = isDown ? " ↓" : " ↑";
  return html`<thead role="rowgroup"><tr role="row">${columns.map(
    ({ name }) => html`
    <th key=${name} role="columnheader" scope="col" aria-sort=${ariaSort(name === sortName, isDown)}>
      <button onClick=${() => setQuery({ sort: nextSort(name, sortName, isDown) })}>
        ${name}${name === sortName && html`<span aria-hidden="true">${mark}</span>`}
      </button></th>`,
  )}</tr></thead>`;
}

/** @param {string} column @param {string} current @param {boolean} isDown */
function nextSort(column, current, isDown) {
  if (column !== current) return column;
  return isDown ? "" : `-${column}`;
}

/** @param {boolean} isSorted @param {boolean} isDown */
function ariaSort(isSorted, isDown) {
  if (!isSorted) return undefined;
  return isDown ? "descending" : "ascending";
}
