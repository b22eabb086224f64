// Creates objects of any kind from YAML.
import { useDraft } from "../core/drafts.js";
import { html, useState } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { useSource } from "../core/source.js";
import { YamlField } from "../editor/field.js";
import { Heading, State, Waiting } from "../show/basics.js";
import { Confirm, useTask } from "../show/dialog.js";
import { Diff } from "../show/diff.js";

/** @typedef {import("../editor/creation.js").Item} Item */

const creation = () => import("../editor/creation.js");

export function Create() {
  return html`<${Heading} title="Create from YAML" />
    <${Waiting} source=${useSource(kinds)}><${CreateForm} /><//>`;
}

function CreateForm() {
  const [text, setText] = useDraft("create");
  const [namespace, setNamespace] = useState("");
  const [errors, setErrors] = useState(/** @type {any[]} */ ([]));
  const [reviewed, setReviewed] = useState(/** @type {Item[] | null} */ (null));
  const [created, setCreated] = useState(/** @type {Item[]} */ ([]));
  const task = useTask();
  const fallback = namespace.trim() || "default";
  const review = async () => {
    setErrors([]);
    try {
      setReviewed(await (await creation()).review(text, fallback));
    } catch (error) {
      setErrors(/** @type {any} */ (error).errors ?? [error]);
    }
  };
  const create = async () => {
    const items = reviewed ?? [];
    const report = () => setCreated(items.filter(({ href }) => href));
    await (await creation()).create(items, fallback, report);
    const failures = items.flatMap((item) => item.errors ?? []);
    setErrors(failures);
    if (!failures.length) setText(null);
  };
  return html`
    <p class="soft">Objects of any kind, as YAML or JSON. Separate them with <code>---</code>.</p>
    <div class="filters"><label>Default namespace
      <input type="text" placeholder="default" autocapitalize="off" value=${namespace}
        readonly=${task.isRunning} onInput=${(event) => setNamespace(event.target.value)} /></label></div>
    <${YamlField} text=${text ?? ""} onEdit=${setText} isReadOnly=${task.isRunning}
      errors=${errors} onErrors=${setErrors} />
    <div class="buttons"><button class="primary" disabled=${!text} aria-busy=${task.isRunning}
      onClick=${() => task.run("Review", review)}>Review…</button></div>
    <div role="status"><ul class="results">${created.map(
      ({ href, label }) => html`<li key=${href}>
        <a href=${href}>${label}</a><${State} tone="good">Created<//></li>`,
    )}</ul></div>
    ${
      reviewed &&
      html`<${Confirm} title="Create ${reviewed.length > 1 ? `${reviewed.length} objects` : "this object"}?"
          action="Create" isWide onConfirm=${create} onClose=${() => setReviewed(null)}>
        ${reviewed.map((item) => html`<${Preview} item=${item} isOpen=${reviewed.length === 1} />`)}<//>`
    }`;
}

/** @param {{item: Item, isOpen: boolean}} props */
function Preview({ item: { label, preview, href }, isOpen }) {
  return html`<details class="preview" open=${isOpen}>
    <summary>${label} ${href && html`<${State} tone="good">Created<//>`}
      ${!href && !preview && html`<${State}>Not checked<//>`}</summary>
    ${
      preview
        ? html`<${Diff} before="" after=${preview} />`
        : html`<p>It needs an earlier object of this text, so a dry run cannot check it.</p>`
    }</details>`;
}
