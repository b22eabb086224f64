// Ages and durations that update every second.
import { html, useEffect, useState } from "../core/html.js";

const SECOND = 1,
  MINUTE = 60,
  HOUR = 3_600,
  DAY = 86_400,
  YEAR = 365 * DAY;
const UNITS = { s: SECOND, m: MINUTE, h: HOUR, d: DAY, y: YEAR };
/** @type {[number, string][]} the units of durations below each bound, as in `human_duration` */
const FORMATS = [
  [2 * MINUTE, "s"],
  [10 * MINUTE, "ms"],
  [3 * HOUR, "m"],
  [8 * HOUR, "hm"],
  [2 * DAY, "h"],
  [8 * DAY, "dh"],
  [2 * YEAR, "d"],
  [8 * YEAR, "yd"],
];
const TICK_MS = 1_000;

/** @type {Set<() => void>} */
const listeners = new Set();
let timer = 0;

/** Call a function every second, by one timer for the whole page. @param {() => void} listener */
function onTick(listener) {
  if (!listeners.size) {
    timer = setInterval(() => {
      for (const callback of [...listeners]) callback();
    }, TICK_MS);
  }
  listeners.add(listener);
  return () => {
    listeners.delete(listener);
    if (!listeners.size) clearInterval(timer);
  };
}

/**
 * The current time. The component is drawn again when it has moved by a step.
 * @param {number} [stepMs]
 */
export function useNow(stepMs = TICK_MS) {
  const read = () => Math.floor(Date.now() / stepMs) * stepMs;
  const [, setNow] = useState(read);
  useEffect(() => onTick(() => setNow(read())), [stepMs]);
  return read();
}

/**
 * Return a duration like kubectl does, such as 5m or 2d3h.
 * @param {number} seconds
 */
export function span(seconds) {
  const left = Math.max(0, Math.floor(seconds));
  const [large, small] = FORMATS.find(([bound]) => left < bound)?.[1] ?? "y";
  const rest = small && Math.floor((left % UNITS[large]) / UNITS[small]);
  return `${Math.floor(left / UNITS[large])}${large}${rest ? `${rest}${small}` : ""}`;
}

/** Return the seconds of a duration like 2d3h, NaN for another text. @param {string} text */
export function secondsOf(text) {
  if (!/^(\d+[smhdy])+$/.test(text)) return Number.NaN;
  const parts = [...text.matchAll(/(\d+)([smhdy])/g)];
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * UNITS[unit], 0);
}

/** @param {string} of */
function ageOf(of) {
  const seconds = (Date.now() - Date.parse(of)) / 1000;
  return seconds < 0 ? `in ${span(-seconds)}` : span(seconds);
}

/** The age of something; its exact time is the title. @param {{of: string}} props */
export function Age({ of }) {
  const [, setText] = useState("");
  // Only a text that changed is drawn again: a table has many.
  useEffect(() => (of ? onTick(() => setText(ageOf(of))) : undefined), [of]);
  if (!of) return html`<span class="soft">–</span>`;
  return html`<time datetime=${of} title=${new Date(of).toLocaleString()}>${ageOf(of)}</time>`;
}
