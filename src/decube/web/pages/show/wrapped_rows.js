// Rows whose text wraps, for messages and for phones. Their heights differ, so they are shown in
// pages instead of by virtual scrolling.
import { html, useState } from "../core/html.js";
import { Head } from "./rows.js";

const PAGE_ROWS = 100;

/** @param {import("./rows.js").RowsProps} props */
export function WrappedRows({ columns, rows, keyOf, linkOf, sortName, isDown }) {
  const [limit, setLimit] = useState(PAGE_ROWS);
  const more = Math.min(PAGE_ROWS, rows.length - limit);
  return html`<div class="wrapped"><table role="table" aria-rowcount=${rows.length + 1}>
      <${Head} columns=${columns} sortName=${sortName} isDown=${isDown} />
      <tbody role="rowgroup">${rows
        .slice(0, limit)
        .map(
          (row) =>
            html`<tr key=${keyOf(row)} role="row">${columns.map((column, index) =>
              cell(column, row, index === 0 ? linkOf?.(row) : undefined),
            )}</tr>`,
        )}</tbody></table></div>
    ${more > 0 && html`<p><button onClick=${() => setLimit(limit + PAGE_ROWS)}>Show ${more} more</button></p>`}`;
}

/** @param {import("./table.js").Column<any>} column @param {any} row @param {string} [href] */
function cell({ name, value, cell: draw = value, isProse, isState }, row, href) {
  const content = draw(row);
  // A phone has no columns, so values that do not explain themselves get a label.
  const label = href || isProse || isState ? undefined : name;
  return html`<td key=${name} role="cell" class=${isProse ? "prose" : undefined} data-label=${label}>${
    href ? html`<a class="row" href=${href}>${content}</a>` : content
  }</td>`;
}
