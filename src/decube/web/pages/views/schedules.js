// Schedules, and a calendar of their runs in the next days.
import { call } from "../core/api.js";
import { html, useMemo, useState } from "../core/html.js";
import { pathOfNamed } from "../core/job_names.js";
import { scopedList } from "../core/lists.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, Waiting } from "../show/basics.js";
import { Confirm, useTask } from "../show/dialog.js";
import { DataTable, stateColumn } from "../show/table.js";
import { Age, useNow } from "../show/time.js";
import { useActions } from "./jobs/allowed.js";
import { chosenNamespace, emptyTextOf, NamespaceFilter } from "./jobs/filters.js";
import { useStartOnce } from "./jobs/starting.js";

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
  const [resumed, setResumed] = useState(/** @type {any} */ (null));
  const startOnce = useStartOnce();
  /** @param {string} name @param {string} action */
  const post = async (name, action, query = {}) => {
    setStarted("");
    const path = pathOfNamed("schedules", name, `/${action}`, query);
    const response = await call(path, { method: "POST" });
    schedules.refresh();
    return response;
  };
  const trigger = async (name) => {
    const send = (key) => post(name, "trigger", { idempotency_key: key });
    setStarted((await startOnce(name, send)).id);
  };
  // It takes long with hundreds of schedules, and must not hold up typing in the filter.
  const calendar = useMemo(
    () => schedules.items.length > 0 && html`<${Calendar} schedules=${schedules.items} />`,
    [schedules.items],
  );
  const columns = columnsOf((schedule) => {
    const { name } = schedule;
    const act = (work) => () => void task.run(`Schedule ${name}`, work);
    return html`<${ScheduleActions} schedule=${schedule} onTrigger=${act(() => trigger(name))}
      onPause=${act(() => post(name, "pause"))} onResume=${() => setResumed(schedule)} />`;
  });
  return html`<${Heading} title="Schedules"><${NamespaceFilter} /><//>
    ${task.failure && html`<${Problem} failure=${task.failure} />`}
    <div role="status">${started && html`<p>Started <a href=${to(["runs", started])}>run ${started}</a>.</p>`}</div>
    <${Waiting} source=${schedules}>
      <${DataTable} name="schedules" columns=${columns} rows=${schedules.items} isCut=${schedules.isCut}
        keyOf=${(schedule) => schedule.name}
        empty=${emptyTextOf(schedules, html`There are no schedules. <code>decube jobs schedule create</code> creates one.`)} />
      ${calendar}
    <//>
    ${
      resumed &&
      html`<${Confirm} title="Resume ${resumed.name}?" action="Resume" onConfirm=${() => post(resumed.name, "resume")} onClose=${() => setResumed(null)}>
        <p>It starts ${resumed.job} again at its times. Those during the pause are not caught up. If the schedule
          ${" "}has lost its owner or left its repository, its runs become yours.</p><//>`
    }`;
}

/** @param {(schedule: any) => any} actionsOf */
function columnsOf(actionsOf) {
  return [
    { name: "Name", value: (schedule) => schedule.name },
    stateColumn("State", (schedule) => (schedule.paused ? "Paused" : "Active")),
    // Before the long columns, which can push it out of the window.
    { name: "Actions", value: () => "", width: 20, cell: actionsOf },
    {
      name: "Next",
      value: (schedule) => Date.parse(schedule.next[0]),
      text: () => "",
      width: 7,
      cell: (schedule) => html`<${Age} of=${schedule.next[0]} />`,
    },
    {
      name: "Job",
      value: (schedule) => schedule.job,
      cell: (schedule) => html`<a href=${to(["jobs", schedule.job])}>${schedule.job}</a>`,
    },
    { name: "Times", value: (schedule) => schedule.at || `${schedule.cron} ${schedule.time_zone}` },
    { name: "Missed", value: (schedule) => schedule.missed_count },
    { name: "Skipped", value: (schedule) => schedule.skipped_count, isExtra: true },
  ];
}

/**
 * "Resume" takes the place of "Pause", so it asks first.
 * @param {{schedule: any, onTrigger: () => void, onPause: () => void, onResume: () => void}} props
 */
function ScheduleActions({ schedule, onTrigger, onPause, onResume }) {
  const actions = useActions("schedules", schedule.name, schedule.job);
  return html`${actions.allows("trigger") && html`<button onClick=${onTrigger}>Run now</button>`}
    ${!schedule.paused && actions.allows("pause") && html`<button onClick=${onPause}>Pause</button>`}
    ${schedule.paused && actions.allows("resume") && html`<button onClick=${onResume}>Resume…</button>`}`;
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
        <${Runs} schedules=${active} day=${day} /></li>`,
    )}</ol>`;
}

/** The schedules that run on a day, by their first time. @param {{schedules: any[], day: Date}} props */
function Runs({ schedules, day }) {
  const [start, end] = [day.getTime(), midnightAfter(day, 1).getTime()];
  return schedules
    .map((schedule) => ({
      ...schedule,
      times: schedule.next.filter((time) => start <= time && time < end),
    }))
    .filter(({ times }) => times.length)
    .sort((a, b) => a.times[0] - b.times[0])
    .map(
      ({ name, job, times, next }) => html`<a key=${name} href=${to(["jobs", job])}>
        <span class="soft">${textOf(times, next)}</span> ${name}</a>`,
    );
}

/** Not every day has 24 hours. @param {Date} day @param {number} days */
function midnightAfter(day, days) {
  return new Date(day.getFullYear(), day.getMonth(), day.getDate() + days);
}

/** @param {number[]} times those of one day, in order @param {number[]} next all that are known */
function textOf(times, next) {
  const last = times.at(-1);
  const text =
    times.length > SINGLE_MAX
      ? `${times.length} times, ${TIME.format(times[0])} to ${TIME.format(last)}`
      : times.map(TIME.format).join(", ");
  // The server names a limited number of times.
  return last === next[NEXT_MAX - 1] ? `${text} (later times and days not shown)` : text;
}
