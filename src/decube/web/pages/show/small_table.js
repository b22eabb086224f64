// A short table within a summary.
import { html } from "../core/html.js";

const ROWS_MAX = 100;

/**
 * @param {{title: string, rows: Record<string, any>[], empty?: string}} props
 *   a row has its cells by the names of the columns. Columns without content are left out.
 */
export function SmallTable({ title, rows, empty }) {
  if (!rows.length) return empty && html`<h2>${title}</h2><p class="soft">${empty}</p>`;
  const columns = Object.keys(rows[0]).filter((name) => rows.some((row) => row[name]));
  return html`<h2>${title}</h2>
    <div class="plain" tabindex="0" role="region" aria-label=${title}><table>
    <thead><tr>${columns.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${rows
      .slice(0, ROWS_MAX)
      .map((row) => html`<tr>${columns.map((name) => html`<td>${row[name]}</td>`)}</tr>`)}</tbody>
    </table></div>
    ${rows.length > ROWS_MAX && html`<p class="soft">${rows.length - ROWS_MAX} more are not shown.</p>`}`;
}
