// Whether an application survives the loss of each machine, as the server has judged it.
import { html } from "../../core/html.js";
import { State, sentence, withCommands } from "../../show/basics.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";

const TONES = { survives: "good", recovers: "good", unknown: "busy", fails: "bad" };

/** @param {{name: string, survival: any}} props */
export function Survival({ name, survival: { outcome, summary, machines, conditions } }) {
  const provided = outcome === "fails" ? [] : conditions;
  return html`<${SmallTable} title="When a machine is lost" rows=${machines.flatMap(rowsOfLoss)} />
    <p class=${outcome === "fails" ? "bad" : ""}>${visible(`${name} ${summary}.`)}</p>
    ${provided.map((text) => html`<p class="soft">Provided that ${withCommands(text)}.</p>`)}`;
}

/** @param {any} loss */
function rowsOfLoss({ machine, outcome, effects }) {
  const rows = effects.length ? effects : [{ outcome, subject: "", detail: "", remedy: "" }];
  return rows.map((effect) => ({
    Machine: machine ? visible(machine) : "Any other",
    Result: html`<${State} tone=${TONES[effect.outcome]}>${effect.outcome}<//>`,
    For: effect.subject && visible(effect.subject),
    Why: effect.detail && visible(sentence(effect.detail)),
    Advice: effect.remedy && withCommands(sentence(effect.remedy)),
  }));
}
