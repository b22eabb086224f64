// Schedules, and a calendar of their runs in the next days.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { list } from "../core/lists.js";
import { IfAllowed, useAllowedOwn } from "../core/permissions.js";
import { to } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, Waiting } from "../show/basics.js";
import { DataTable, stateColumn } from "../show/table.js";
import { Age, span, useNow } from "../show/time.js";

const DAYS = 7;
const DAY_MS = 86_400_000;
const HOUR_MS = 3_600_000;
const SINGLE_MAX = 3;
const NEXT_MAX = 200;

export function Schedules() {
  const schedules = useSource(list("schedules", `next=${NEXT_MAX}`));
  const mayRun = useAllowedOwn("create", "runs");
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  /** @param {string} name @param {string} action */
  const act = async (name, action) => {
    try {
      await call(`api/v1/schedules/${name}/${action}`, { method: "POST" });
      setFailure(null);
    } catch (error) {
      setFailure(error);
    }
  };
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
      ${mayRun && html`<button onClick=${() => void act(schedule.name, "trigger")}>Run now</button>`}
      <${IfAllowed} verb="update" resource="schedules" name=${schedule.name}>
        <button onClick=${() => void act(schedule.name, schedule.paused ? "resume" : "pause")}>
          ${schedule.paused ? "Resume" : "Pause"}</button><//>`,
    },
  ];
  return html`<${Heading} title="Schedules" />
    ${failure && html`<${Problem} failure=${failure} />`}
    <${Waiting} source=${schedules}>
      <${DataTable} name="schedules" columns=${columns} rows=${schedules.items} isCut=${schedules.isCut}
        keyOf=${(schedule) => schedule.name}
        empty=${html`There are no schedules. <code>decube jobs schedule create</code> creates one.`} />
      ${schedules.items.length > 0 && html`<${Calendar} schedules=${schedules.items} />`}
    <//>`;
}

/** @param {{schedules: any[]}} props */
function Calendar({ schedules }) {
  const now = useNow(HOUR_MS);
  const days = Array.from({ length: DAYS }, (_, place) => new Date(now + place * DAY_MS));
  const active = schedules.filter((schedule) => !schedule.paused);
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
  const text = timesOn(
    schedule.next.map((time) => new Date(time)),
    day,
  );
  if (!text) return null;
  return html`<a href=${to(["jobs", schedule.job])}><span class="soft">${text}</span> ${schedule.name}</a>`;
}

/** Return the times of a day, "" for none. @param {Date[]} next in order @param {Date} day */
function timesOn(next, day) {
  const times = next.filter((time) => time.toDateString() === day.toDateString());
  // The server names a limited number of times. A frequent schedule goes on after them.
  const isCut = next.length === NEXT_MAX && day > /** @type {Date} */ (next.at(-1));
  if (times.length > SINGLE_MAX || isCut) {
    const gaps = next.slice(1).map((time, place) => time.getTime() - next[place].getTime());
    const usual = gaps.sort((a, b) => a - b)[Math.floor(gaps.length / 2)];
    return `about every ${span(usual / 1000)}`;
  }
  return times
    .map((time) => time.toLocaleTimeString([], { hour: "2-digit", minute: "2-digit" }))
    .join(", ");
}
