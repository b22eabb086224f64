// One resource over a long time, with its gaps and reference lines. The arrow keys read its values.
import { html, useEffect, useRef, useState } from "../core/html.js";
import { addStyle, colour } from "./chart.js";

const HEIGHT_PX = 180;
const DAY_S = 86_400;
/** A reference line that is higher than this many times the usage would flatten it. */
const REFERENCE_RATIO_MAX = 10;
const KEY_STEPS = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageDown: -20,
  PageUp: 20,
  Home: -Infinity,
  End: Infinity,
};

/**
 * @typedef {object} Line
 * @property {string} name
 * @property {"used" | "peak" | "request" | "limit"} role
 * @property {(number | null)[]} values
 */

/** Lines differ in their dashes too, for those who cannot tell the colours apart. */
const STYLES = {
  used: { colour: "--link", width: 2, dash: [] },
  peak: { colour: "--link", width: 1, dash: [1, 2] },
  request: { colour: "--good", width: 1.5, dash: [3, 3] },
  limit: { colour: "--bad", width: 1.5, dash: [9, 4] },
};

/**
 * @param {{title: string, times: number[], lines: Line[], isBytes: boolean, format: (value: number) => string}} props
 *   the first line is the usage
 */
export function HistoryChart({ title, times, lines, isBytes, format }) {
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const chart = useRef(/** @type {any} */ (null));
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  useEffect(() => {
    let isGone = false;
    addStyle();
    const width = () => box.current?.clientWidth ?? 0;
    const sizes = new ResizeObserver(() =>
      chart.current?.setSize({ width: width(), height: HEIGHT_PX }),
    );
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    const redraw = () => chart.current?.redraw();
    scheme.addEventListener("change", redraw);
    void import("../libraries/uplot.js").then(({ default: Plot }) => {
      if (isGone || !box.current) return;
      /** @type {any} */
      const options = {
        ...optionsOf(times, lines, isBytes, format),
        width: width(),
        hooks: { setCursor: [({ cursor }) => setPointed(cursor.idx ?? null)] },
      };
      const data = /** @type {any} */ ([times, ...lines.map((line) => line.values)]);
      chart.current = new Plot(options, data, box.current);
      sizes.observe(box.current);
    });
    return () => {
      isGone = true;
      sizes.disconnect();
      scheme.removeEventListener("change", redraw);
      chart.current?.destroy();
      chart.current = null;
    };
  }, [times]);

  const last = lines[0].values.findLastIndex((value) => value !== null);
  const index = Math.min(pointed ?? last, times.length - 1);
  const textOf = ({ values }) => (values[index] === null ? "–" : format(values[index]));
  const isGap = lines[0].values[index] === null;
  const reading = isGap
    ? "no data"
    : lines.map((line) => `${line.name} ${textOf(line)}`).join(", ");
  const move = (event) => {
    const step = KEY_STEPS[event.key];
    if (!step || !chart.current) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(times.length - 1, index + step));
    chart.current.setCursor({ left: chart.current.valToPos(times[next], "x"), top: 1 });
    setPointed(next);
  };
  return html`<figure class="usage">
    <figcaption><h2>${title}</h2><span class="soft">${momentOf(times[index])}</span></figcaption>
    <div class="legend">${lines.map(
      (line) =>
        html`<span key=${line.role}><${Swatch} role=${line.role} />${line.name} <b>${textOf(line)}</b></span>`,
    )}</div>
    <div ref=${box} role="slider" tabindex="0" aria-label="${title} over time" onKeyDown=${move}
      aria-valuemin="0" aria-valuemax=${times.length - 1} aria-valuenow=${index}
      aria-valuetext="${momentOf(times[index])}: ${reading}"></div></figure>`;
}

/** @param {{role: Line["role"]}} props */
function Swatch({ role }) {
  const { colour: name, width, dash } = STYLES[role];
  return html`<svg width="22" height="8" aria-hidden="true"><line x2="22" y1="4" y2="4"
    stroke="var(${name})" stroke-width=${width} stroke-dasharray=${dash.join(" ")} /></svg>`;
}

/** @param {number[]} times @param {Line[]} lines @param {boolean} isBytes @param {(value: number) => string} format */
function optionsOf(times, lines, isBytes, format) {
  const highest = ({ values }) => Math.max(...values.map((value) => value ?? 0));
  const used = Math.max(...lines.filter(({ role }) => /used|peak/.test(role)).map(highest));
  const visible = lines.map(highest).filter((top) => !used || top <= used * REFERENCE_RATIO_MAX);
  const top = Math.max(isBytes ? 4096 : 0.004, ...visible) * 1.08;
  const isLong = times[times.length - 1] - times[0] > 2 * DAY_S;
  const axis = {
    stroke: () => colour("--soft"),
    grid: { stroke: () => colour("--line"), width: 1 },
    ticks: { show: false },
  };
  const powersOfTwo = Array.from({ length: 60 }, (_, power) => 2 ** power);
  return {
    height: HEIGHT_PX,
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    legend: { show: false },
    series: [{}, ...lines.map(seriesOf)],
    axes: [
      {
        ...axis,
        size: 28,
        space: 64,
        ...(isLong && { incrs: [DAY_S, 2 * DAY_S, 3 * DAY_S] }),
        values: (_, ticks) => ticks.map(isLong ? dayOf : timeOf),
      },
      {
        ...axis,
        size: 66,
        ...(isBytes && { incrs: powersOfTwo }),
        values: (_, ticks) => ticks.map(format),
      },
    ],
    scales: { y: { range: () => [0, top] } },
  };
}

/** @param {Line} line */
function seriesOf({ role, values }) {
  const { colour: name, width, dash } = STYLES[role];
  // A sample between two gaps has no line.
  const isolated = [...values.keys()].filter(
    (index) => values[index] !== null && (values[index - 1] ?? values[index + 1] ?? null) === null,
  );
  return {
    stroke: () => colour(name),
    fill: role === "used" ? () => `${colour(name)}22` : undefined,
    width,
    dash: dash.map((length) => length * devicePixelRatio),
    points: { show: false, filter: () => isolated, size: 4, fill: () => colour(name) },
  };
}

/** @param {number} at */
function timeOf(at) {
  const format = /** @type {const} */ ({ hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
  return new Date(at * 1000).toLocaleTimeString([], format);
}

/** @param {number} at */
function dayOf(at) {
  return new Date(at * 1000).toLocaleDateString([], { month: "short", day: "numeric" });
}

/** @param {number} at */
function momentOf(at) {
  return `${dayOf(at)}, ${timeOf(at)}`;
}
