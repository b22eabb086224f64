// The widths of a table's columns, in the unit `ch`. The browser would measure each row that appears,
// which takes most of the time of a frame, and columns would jump.

const MEASURED_MAX = 500;
const WIDTH_MIN = 20;
const WIDTH_MAX = 60;
const FIRST_SHARE = 0.4;
/** The space around a text. */
export const MARGIN = 3;
/** Frames and padding of coloured states and buttons. */
export const MARGIN_OF_CELLS = 5;
/** Most letters are narrower than a digit, by which the browser measures characters. */
const LETTER = 0.9;
/** Headings are bold. */
const HEADING = 1.15;

/** @param {number[]} numbers */
export function sum(numbers) {
  return numbers.reduce((all, number) => all + number, 0);
}

/**
 * Return the widths for the longest text in a part of the rows.
 * @param {import("./table.js").Column<any>[]} columns @param {any[]} rows
 */
export function widthsOf(columns, rows) {
  const step = Math.ceil(rows.length / MEASURED_MAX);
  const some = rows.filter((_, place) => place % step === 0);
  return columns.map(({ name, value, text, width = 0, cell: isDrawn }) => {
    const lengths = some.map((row) => String((text ?? value)(row)).length);
    const needed = Math.max(width, ...lengths) * LETTER;
    const content = Math.min(needed, WIDTH_MAX) + (isDrawn ? MARGIN_OF_CELLS : MARGIN);
    return Math.ceil(Math.max(content, name.length * HEADING + MARGIN + 1));
  });
}

/**
 * Shrink the widest columns until all fit, or the table scrolls. The first keeps its share, because
 * names differ at their ends.
 * @param {number[]} widths @param {number} space
 */
export function fitted(widths, space) {
  const found = [...widths];
  const firstMin = Math.max(WIDTH_MIN, space * FIRST_SHARE);
  for (let left = sum(found) - space; left > 0; left -= 1) {
    const from = found[0] > firstMin ? 0 : 1;
    const widest = Math.max(...found.slice(from));
    if (widest <= WIDTH_MIN) break;
    found[found.indexOf(widest, from)] -= 1;
  }
  return found;
}

/** Return the columns of a grid that fills the space. @param {number[]} widths @param {number} space */
export function tracksOf(widths, space) {
  const share = Number.isFinite(space) ? Math.max(1, space / sum(widths)) : 1;
  return widths.map((width) => `${(width * share).toFixed(2)}ch`).join(" ");
}

let knownDigitPx = 0;

/** The width of a digit in the font of the page, which is the unit `ch`. */
export function digitPx() {
  if (!knownDigitPx) {
    const context = document.createElement("canvas").getContext("2d");
    if (context) context.font = getComputedStyle(document.body).font;
    knownDigitPx = context?.measureText("0").width ?? 8;
  }
  return knownDigitPx;
}
