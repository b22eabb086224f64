// Schedules, and a calendar of their runs in the next days.
import { call } from "../core/api.js";
import { html, useMemo, useState } from "../core/html.js";
import { namespaceOf, pathOfNamed, shortName } from "../core/job_names.js";
import { scopedList } from "../core/lists.js";
import { IfAllowed } from "../core/permissions.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, Waiting } from "../show/basics.js";
import { useTask } from "../show/dialog.js";
import { DataTable, stateColumn } from "../show/table.js";
import { Age, useNow } from "../show/time.js";
import { chosenNamespace, emptyTextOf, NamespaceFilter } from "./jobs/filters.js";

const DAYS = 7;
/** Midnight is at a multiple of this in every time zone. */
const QUARTER_HOUR_MS = 900_000;
const SINGLE_MAX = 3;
const NEXT_MAX = 200;
const TIME = new Intl.DateTimeFormat([], { hour: "2-digit", minute: "2-digit" });

export function Schedules() {
  // The calendar moves on at midnight, but the list is read only after a change, such as a launch.
  const schedules = useSource(
    scopedList("schedules", {
      namespace: chosenNamespace(),
      next: `${NEXT_MAX}`,
      next_days: `${2 * DAYS + 1}`,
    }),
  );
  const task = useTask();
  const [started, setStarted] = useState("");
  /** @param {string} name @param {string} action */
  const act = (name, action) =>
    task.run(`Schedule ${name}`, async () => {
      setStarted("");
      setStarted((await call(pathOfNamed("schedules", name, `/${action}`), { method: "POST" })).id);
      schedules.refresh();
    });
  // It takes long with hundreds of schedules, and must not hold up typing in the filter.
  const calendar = useMemo(
    () => schedules.items.length > 0 && html`<${Calendar} schedules=${schedules.items} />`,
    [schedules.items],
  );
  const columns = [
    { name: "Name", value: (schedule) => schedule.name },
    {
      name: "Job",
      value: (schedule) => schedule.job,
      cell: (schedule) => html`<a href=${to(["jobs", schedule.job])}>${schedule.job}</a>`,
    },
    { name: "Times", value: (schedule) => schedule.at || `${schedule.cron} ${schedule.time_zone}` },
    stateColumn("State", (schedule) => (schedule.paused ? "Paused" : "Active")),
    {
      name: "Next",
      value: (schedule) => Date.parse(schedule.next[0]),
      cell: (schedule) => html`<${Age} of=${schedule.next[0]} />`,
    },
    { name: "Missed", value: (schedule) => schedule.missed_count },
    { name: "Skipped", value: (schedule) => schedule.skipped_count },
    {
      name: "Actions",
      value: () => "",
      width: 18,
      cell: (schedule) => html`
      <${IfAllowed} verb="create" resource="runs" namespace=${namespaceOf(schedule.name)}>
        <button onClick=${() => void act(schedule.name, "trigger")}>Run now</button><//>
      <${IfAllowed} verb="update" resource="schedules" namespace=${namespaceOf(schedule.name)} name=${shortName(schedule.name)}>
        <button onClick=${() => void act(schedule.name, schedule.paused ? "resume" : "pause")}>
          ${schedule.paused ? "Resume" : "Pause"}</button><//>`,
    },
  ];
  return html`<${Heading} title="Schedules"><${NamespaceFilter} /><//>
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <div role="status">${started && html`<p>Started <a href=${to(["runs", started])}>run ${started}</a>.</p>`}</div>
    <${Waiting} source=${schedules}>
      <${DataTable} name="schedules" columns=${columns} rows=${schedules.items} isCut=${schedules.isCut}
        keyOf=${(schedule) => schedule.name}
        empty=${emptyTextOf(schedules, html`There are no schedules. <code>decube jobs schedule create</code> creates one.`)} />
      ${calendar}
    <//>`;
}

/** @param {{schedules: any[]}} props */
function Calendar({ schedules }) {
  const today = new Date(useNow(QUARTER_HOUR_MS));
  const days = Array.from({ length: DAYS }, (_, place) => midnightAfter(today, place));
  const active = schedules
    .filter((schedule) => !schedule.paused)
    .map((schedule) => ({ ...schedule, next: schedule.next.map(Date.parse) }));
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  return html`<h2>Next days <small class="soft">in the time of this browser, ${zone}</small></h2>
    <ol class="calendar">${days.map(
      (day) => html`<li key=${day.toDateString()}>
        <strong>${day.toLocaleDateString([], { weekday: "short", day: "numeric", month: "short" })}</strong>
        ${active.map((schedule) => html`<${Runs} key=${schedule.name} schedule=${schedule} day=${day} />`)}</li>`,
    )}</ol>`;
}

/** The runs of a schedule on one day. @param {{schedule: any, day: Date}} props */
function Runs({ schedule, day }) {
  const text = timesOn(schedule.next, day);
  if (!text) return null;
  return html`<a href=${to(["jobs", schedule.job])}><span class="soft">${text}</span> ${schedule.name}</a>`;
}

/** Not every day has 24 hours. @param {Date} day @param {number} days */
function midnightAfter(day, days) {
  return new Date(day.getFullYear(), day.getMonth(), day.getDate() + days);
}

/** Return the times of a day, "" for none. @param {number[]} next in order @param {Date} day its midnight */
function timesOn(next, day) {
  const [start, end] = [day.getTime(), midnightAfter(day, 1).getTime()];
  const times = next.filter((time) => start <= time && time < end);
  if (!times.length) return "";
  const last = times.at(-1);
  const text =
    times.length > SINGLE_MAX
      ? `${times.length} times, ${TIME.format(times[0])} to ${TIME.format(last)}`
      : times.map(TIME.format).join(", ");
  // The server names a limited number of times.
  return last === next[NEXT_MAX - 1] ? `${text} (later times and days not shown)` : text;
}
