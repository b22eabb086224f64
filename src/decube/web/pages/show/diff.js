// The difference of two texts, by lines. Unchanged lines far from a change are collapsed.
import { html, useMemo, useState } from "../core/html.js";

const CONTEXT_LINES = 3;
/** Beyond this many edits, the changed part is shown as removed and added: the search is quadratic. */
const EDITS_MAX = 1_000;
const ROWS_AT_ONCE = 400;
/** Control characters and the marks that reorder or hide text, which would disguise a change. */
const INVISIBLE = /(?!\t)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** @typedef {{mark: " " | "-" | "+", text: string}} Line */

/** @param {{before: string, after: string}} props */
export function Diff({ before, after }) {
  const rows = useMemo(() => collapse(diffLines(before, after)), [before, after]);
  const [rowsMax, setRowsMax] = useState(ROWS_AT_ONCE);
  if (before === after) return html`<p class="soft">No differences.</p>`;
  const rest = rows.length - rowsMax;
  return html`<div class="diff">
    ${rows.slice(0, rowsMax).map((row) => html`<${Row} row=${row} />`)}
    ${
      rest > 0 &&
      html`<button type="button" onClick=${() => setRowsMax(rowsMax + ROWS_AT_ONCE)}>
        Show more (${rest} lines)</button>`
    }</div>`;
}

/** @param {{row: Line | number}} props a line, or a number of unchanged lines */
function Row({ row }) {
  if (typeof row === "number") return html`<div class="gap">⋯ ${row} unchanged lines</div>`;
  const tag = { " ": "div", "-": "del", "+": "ins" }[row.mark];
  return html`<${tag}>${row.mark} ${escaped(row.text)}<//>`;
}

/** Stricter than `visible`: also escapes line breaks and zero-width marks. @param {string} text */
export function escaped(text) {
  return text.replace(INVISIBLE, (mark) => `\\u{${mark.codePointAt(0)?.toString(16)}}`);
}

/**
 * Return the lines of both texts in order, each marked as kept, removed or added.
 * @param {string} before @param {string} after @returns {Line[]}
 */
function diffLines(before, after) {
  // A line break at the end is a line only if it is what differs.
  const hasSameEnd = !before || !after || before.endsWith("\n") === after.endsWith("\n");
  const [left, right] = [before, after].map((text) =>
    text ? (hasSameEnd ? text.replace(/\n$/, "") : text).split("\n") : [],
  );
  const shorter = Math.min(left.length, right.length);
  let head = 0;
  while (head < shorter && left[head] === right[head]) head += 1;
  let tail = 0;
  while (head + tail < shorter && left.at(-1 - tail) === right.at(-1 - tail)) tail += 1;
  const [removed, added] = [left, right].map((lines) => lines.slice(head, lines.length - tail));
  return [
    ...marked(" ", left.slice(0, head)),
    ...(shortestEdit(removed, added) ?? [...marked("-", removed), ...marked("+", added)]),
    ...marked(" ", left.slice(left.length - tail)),
  ];
}

/** @param {Line["mark"]} mark @param {string[]} lines @returns {Line[]} */
function marked(mark, lines) {
  return lines.map((text) => ({ mark, text }));
}

/** @typedef {{x: number, y: number, line?: Line, previous?: Path}} Path `x` lines of the left text are consumed, `y` of the right */

/**
 * Myers' algorithm: extend the furthest path on each diagonal by one edit, until one reaches the end.
 * @param {string[]} left @param {string[]} right @returns {Line[] | null} null if it needs too many edits
 */
function shortestEdit(left, right) {
  /** @type {Path[]} */
  let paths = [{ x: 0, y: 0 }];
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    for (const path of paths) {
      while (path.x < left.length && left[path.x] === right[path.y]) {
        path.x += 1;
        path.y += 1;
      }
      if (path.x === left.length && path.y === right.length) return linesOf(path, left);
    }
    paths = [...paths, null].map((above, index) => {
      const below = paths[index - 1];
      return above && (!below || below.x < above.x)
        ? { x: above.x, y: above.y + 1, line: { mark: "+", text: right[above.y] }, previous: above }
        : { x: below.x + 1, y: below.y, line: { mark: "-", text: left[below.x] }, previous: below };
    });
  }
  return null;
}

/** Return the edits of a path with the kept lines between them. @param {Path} end @param {string[]} left */
function linesOf(end, left) {
  /** @type {Line[][]} */
  const steps = [];
  for (let path = /** @type {Path | undefined} */ (end); path; path = path.previous) {
    const start = (path.previous?.x ?? 0) + (path.line?.mark === "-" ? 1 : 0);
    steps.push(marked(" ", left.slice(start, path.x)), path.line ? [path.line] : []);
  }
  return steps.reverse().flat();
}

/** Replace each long run of unchanged lines by its length. @param {Line[]} lines */
function collapse(lines) {
  /** @type {(Line | number)[]} */
  const rows = [];
  for (let start = 0, end = 0; start < lines.length; start = end + 1) {
    for (end = start; lines[end]?.mark === " ";) end += 1;
    const from = start && start + CONTEXT_LINES;
    const to = end === lines.length ? end : end - CONTEXT_LINES;
    if (to - from > 1) rows.push(...lines.slice(start, from), to - from, ...lines.slice(to, end));
    else rows.push(...lines.slice(start, end));
    if (end < lines.length) rows.push(lines[end]);
  }
  return rows;
}
