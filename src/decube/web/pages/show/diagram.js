// Boxes in columns, with lines from left to right.
import { html, useEffect, useRef } from "../core/html.js";
import { State, toneOf, useIsNarrow } from "./basics.js";

const WIDTH = 200;
const GAP = 44;
const HEIGHT = 44;
const STEP = 54;
const NAME_LENGTH_MAX = 26;
/** A drawing shrinks to this scale before it scrolls. */
const SCALE_MIN = 0.8;

/**
 * @typedef {object} Box
 * @property {string} id
 * @property {string} kind
 * @property {string} name
 * @property {string} href
 * @property {string} state
 * @property {string[]} from ids of the boxes to its left
 * @property {string} [tone] if its state does not give it
 * @property {boolean} [isCurrent]
 * @property {boolean} [isLine] only keeps a row free for a line that crosses its column
 */

/** @param {{columns: Box[][], label: string}} props */
export function Diagram({ columns, label }) {
  return useIsNarrow()
    ? html`<${Lines} boxes=${columns.flat().filter((box) => !box.isLine)} />`
    : html`<${Drawing} columns=${columns} label=${label} />`;
}

/** The same as text, for narrow screens. @param {{boxes: Box[]}} props */
function Lines({ boxes }) {
  return html`<ul class="list">${boxes.map(
    ({ id, kind, name, href, state, tone }) => html`<li key=${id}><span class="soft">${kind}</span>
      <a href=${href}>${name}</a>${state && html`<${State} tone=${tone}>${state}<//>`}</li>`,
  )}</ul>`;
}

/** @param {{columns: Box[][], label: string}} props */
function Drawing({ columns, label }) {
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const current = columns.findIndex((column) => column.some((box) => box.isCurrent));
  useEffect(() => {
    if (!frame.current || current < 0) return;
    const { scrollWidth, clientWidth } = frame.current;
    frame.current.scrollLeft = ((current + 0.5) / columns.length) * scrollWidth - clientWidth / 2;
  }, [current]);
  const rows = Math.max(...columns.map((column) => column.length));
  const positions = new Map();
  for (const [x, column] of columns.entries()) {
    for (const [y, box] of column.entries()) {
      const top = ((rows - column.length) * STEP) / 2 + y * STEP;
      positions.set(box.id, { x: x * (WIDTH + GAP), y: top });
    }
  }
  const width = columns.length * (WIDTH + GAP) - GAP;
  const height = rows * STEP;
  return html`<div class="diagram" tabindex="0" role="region" aria-label=${label} ref=${frame}>
    <svg viewBox="0 0 ${width} ${height}" width=${width} height=${height} role="group"
      style=${{ minWidth: `${SCALE_MIN * width}px` }}
      aria-label="Diagram of ${label.toLowerCase()}">
      ${columns.flat().flatMap((box) =>
        box.from
          .filter((id) => positions.has(id))
          .map((id) => {
            const curve = curveBetween(positions.get(id), positions.get(box.id));
            return html`<path key=${id + box.id} d=${box.isLine ? `${curve}h${WIDTH}` : curve} />`;
          }),
      )}
      ${columns
        .flat()
        .filter((box) => !box.isLine)
        .map((box) => html`<${Shape} key=${box.id} box=${box} ...${positions.get(box.id)} />`)}
    </svg></div>`;
}

/** @param {{x: number, y: number}} start @param {{x: number, y: number}} end */
function curveBetween(start, end) {
  const [x1, y1, x2, y2] = [start.x + WIDTH, start.y + HEIGHT / 2, end.x, end.y + HEIGHT / 2];
  return `M${x1} ${y1}C${x1 + GAP / 2} ${y1} ${x2 - GAP / 2} ${y2} ${x2} ${y2}`;
}

/** @param {{box: Box, x: number, y: number}} props */
function Shape({ box, x, y }) {
  const isLong = box.name.length > NAME_LENGTH_MAX;
  return html`<a href=${box.href || undefined} class=${box.tone ?? toneOf(box.state)}
    aria-current=${box.isCurrent ? "true" : undefined}>
    <title>${box.kind} ${box.name} ${box.state}</title>
    <rect x=${x + 0.5} y=${y + 0.5} width=${WIDTH - 1} height=${HEIGHT - 1} rx="5" />
    <text class="kind" x=${x + 9} y=${y + 16}>${box.kind}${box.state && `, ${box.state}`}</text>
    <text x=${x + 9} y=${y + 33}>${isLong ? `…${box.name.slice(1 - NAME_LENGTH_MAX)}` : box.name}</text></a>`;
}
