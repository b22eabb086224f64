// Lines over time. The library loads when the first chart is shown.

import { base } from "../core/api.js";
import { html, useEffect, useRef } from "../core/html.js";

const HEIGHT_PX = 150;
const SPAN_S_MIN = 60;
const SPAN_S_MAX = 300;

/** @param {string} name */
export function colour(name) {
  return getComputedStyle(document.documentElement).getPropertyValue(name).trim();
}

export function addStyle() {
  if (document.getElementById("chart-style")) return;
  const link = document.createElement("link");
  link.id = "chart-style";
  link.rel = "stylesheet";
  link.href = `${base}web/libraries/uplot.css`;
  document.head.append(link);
}

/**
 * @param {{
 *   title: string,
 *   times: number[],
 *   lines: {name: string, colour: string, values: number[]}[],
 *   format: (value: number) => string,
 * }} props `colour` is a variable of the style sheet
 */
export function Chart({ title, times, lines, format }) {
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const chart = useRef(/** @type {any} */ (null));
  const data = [times, ...lines.map((line) => line.values)];
  const latest = useRef(data);
  latest.current = data;

  useEffect(() => {
    let isGone = false;
    addStyle();
    const resize = () =>
      chart.current?.setSize({ width: box.current?.clientWidth ?? 0, height: HEIGHT_PX });
    addEventListener("resize", resize);
    void import("../libraries/uplot.js").then(({ default: Plot }) => {
      if (isGone || !box.current) return;
      // Colours are read for each drawing, because systems change to dark in the evening.
      const axis = {
        stroke: () => colour("--soft"),
        grid: { stroke: () => colour("--line"), width: 1 },
        ticks: { show: false },
      };
      const options = {
        width: box.current.clientWidth,
        height: HEIGHT_PX,
        cursor: { y: false },
        legend: { show: false },
        series: [
          {},
          ...lines.map((line) => ({
            label: line.name,
            stroke: () => colour(line.colour),
            width: 1.5,
            points: { show: false },
          })),
        ],
        axes: [
          { ...axis, size: 26, space: 110, values: (_, times) => times.map(timeOf) },
          {
            ...axis,
            size: 60,
            values: (_, values) => values.map(format),
          },
        ],
        scales: {
          x: { range: () => rangeOf(latest.current[0]) },
          y: {
            range: (_, _low, high) => [0, Math.max(1, high * 1.1)],
          },
        },
      };
      chart.current = new Plot(
        /** @type {any} */ (options),
        /** @type {any} */ (latest.current),
        box.current,
      );
    });
    return () => {
      isGone = true;
      removeEventListener("resize", resize);
      chart.current?.destroy();
      chart.current = null;
    };
  }, []);
  useEffect(() => chart.current?.setData(data), [times.length, times[0], times.at(-1)]);

  const last = lines.map((line) => `${line.name} ${format(line.values.at(-1) ?? 0)}`);
  return html`<figure class="chart" aria-label="${title}: ${last.join(", ")}">
    <figcaption>${lines.map(
      (line, index) => html`<span key=${line.name}>
      <i style=${{ background: `var(${line.colour})` }}></i>${last[index]}</span>`,
    )}</figcaption><div ref=${box}></div></figure>`;
}

/** The last minutes, or the whole time if the page was opened a moment ago. @param {number[]} times */
function rangeOf(times) {
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  return [last - Math.min(SPAN_S_MAX, Math.max(SPAN_S_MIN, last - first)), last];
}

/** @param {number} at */
function timeOf(at) {
  return new Date(at * 1000).toLocaleTimeString([], { hour12: false });
}
