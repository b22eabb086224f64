// The steps of a workflow as a graph: each step is to the right of those that it needs.
import { html } from "../core/html.js";
import { toneOf } from "../show/basics.js";
import { Diagram } from "../show/diagram.js";

/** @typedef {import("../show/diagram.js").Box} Box */

/** A step that runs must not look like one that succeeded. */
const TONES = { WAITING: "plain", RUNNING: "busy", ASSIGNED: "busy" };

/** @param {string} state */
export function toneOfStep(state) {
  return TONES[state] ?? toneOf(state);
}

/**
 * Arrange boxes in columns. A line that crosses a column gets a row of its own there.
 * @param {Box[]} boxes in any order, without cycles
 */
function columnsOf(boxes) {
  const byId = new Map(boxes.map((box) => [box.id, box]));
  const depths = new Map();
  const depthOf = (id) => {
    const needs = byId.get(id)?.from ?? [];
    if (!depths.has(id)) depths.set(id, Math.max(-1, ...needs.map(depthOf)) + 1);
    return depths.get(id);
  };
  /** @type {Box[][]} */
  const columns = [];
  const add = (depth, box) => {
    columns[depth] = [...(columns[depth] ?? []), box];
    return box.id;
  };
  /** Return the id of a box, or of its line, in a column. */
  const reach = (id, depth) => {
    if (depthOf(id) === depth) return id;
    const line = `${id} ${depth}`;
    if (columns[depth]?.some((box) => box.id === line)) return line;
    return add(depth, { id: line, from: [reach(id, depth - 1)], isLine: true });
  };
  for (const box of boxes) {
    const depth = depthOf(box.id);
    add(depth, { ...box, from: box.from.map((id) => reach(id, depth - 1)) });
  }
  // Few lines cross if each box is near the middle of those that it needs.
  for (const [depth, column] of columns.slice(1).entries()) {
    const rowOf = (id) => columns[depth].findIndex((box) => box.id === id);
    const middle = ({ from }) => from.reduce((sum, id) => sum + rowOf(id), 0) / from.length;
    column.sort((a, b) => middle(a) - middle(b));
  }
  return columns;
}

/** Return what a step does in a few words. @param {any} step of a job or of a run */
function kindOf(step) {
  const total = step.is_fan_out || step.is_loop ? step.runs.length : 0;
  const noun = step.is_loop ? "item" : "machine";
  if (total && step.finished_at) return `${total} ${noun}${total === 1 ? "" : "s"}`;
  if (total) return `${step.runs.filter((run) => run.finished_at).length} of ${total} done`;
  if (step.when && step.when !== "success") return step.when === "always" ? "always" : "on failure";
  if (step.is_fan_out || step.fan_out) return "each machine";
  if (step.is_loop || step.for_each) return "each item";
  return step.approval ? "approval" : step.job ? "job" : "command";
}

/** Without needs, a step that runs on failure or always waits for all that run on success. */
function needsOf(step, steps) {
  const isMain = ({ when = "success" }) => when === "success";
  if (step.needs?.length || isMain(step)) return step.needs ?? [];
  return steps.filter(isMain).map(({ name }) => name);
}

/** Leave out each need that follows from another one. @param {Box[]} boxes @returns {Box[]} */
function withDirectNeeds(boxes) {
  const needs = new Map(boxes.map((box) => [box.id, box.from]));
  const ancestors = new Map();
  const ancestorsOf = (id) => {
    const direct = needs.get(id) ?? [];
    if (!ancestors.has(id))
      ancestors.set(id, new Set(direct.flatMap((need) => [need, ...ancestorsOf(need)])));
    return ancestors.get(id);
  };
  return boxes.map((box) => ({
    ...box,
    from: box.from.filter((id) => !box.from.some((other) => ancestorsOf(other).has(id))),
  }));
}

/** @param {{steps: any[], current?: string, linkOf?: (name: string) => string}} props */
export function StepGraph({ steps, current, linkOf }) {
  const boxes = steps.map((step) => ({
    id: step.name,
    kind: kindOf(step),
    name: step.name,
    href: linkOf?.(step.name) ?? "",
    state: step.state ?? "",
    tone: toneOfStep(step.state ?? ""),
    from: needsOf(step, steps),
    isCurrent: step.name === current,
  }));
  return html`<${Diagram} columns=${columnsOf(withDirectNeeds(boxes))} label="Steps" />`;
}
