// A short table within a summary.
import { html, useState } from "../core/html.js";

const ROWS_MAX = 100;

/**
 * @param {{title: string, rows: Record<string, any>[], empty?: string}} props
 *   a row has its cells by the names of the columns. Columns without content are left out.
 */
export function SmallTable({ title, rows, empty }) {
  const [shownMax, setShownMax] = useState(ROWS_MAX);
  if (!rows.length) return empty && html`<h2>${title}</h2><p class="soft">${empty}</p>`;
  const columns = Object.keys(rows[0]).filter((name) => rows.some((row) => row[name]));
  return html`<h2>${title}</h2>
    <div class="plain" tabindex="0" role="region" aria-label=${title}><table>
    <thead><tr>${columns.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${rows
      .slice(0, shownMax)
      .map(
        (row) =>
          html`<tr>${columns.map((name) => html`<td data-label=${name}>${row[name]}</td>`)}</tr>`,
      )}</tbody>
    </table></div>
    ${
      rows.length > shownMax &&
      html`<p><button type="button" onClick=${() => setShownMax(rows.length)}>
        Show ${rows.length - shownMax} more</button></p>`
    }`;
}
