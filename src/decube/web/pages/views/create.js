// Creates objects of any kind from YAML.
import { useDraft } from "../core/drafts.js";
import { grants } from "../core/grants.js";
import { html, useState } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { setQuery } from "../core/router.js";
import { useSource } from "../core/source.js";
import { YamlField } from "../editor/field.js";
import { Heading, State, Waiting } from "../show/basics.js";
import { Confirm, useTask } from "../show/dialog.js";
import { Diff } from "../show/diff.js";

/** @typedef {import("../editor/creation.js").Item} Item */

const creation = () => import("../editor/creation.js");

/** @param {{query: URLSearchParams}} props */
export function Create({ query }) {
  const own = useSource(grants()).value;
  const form = html`<${CreateForm} query=${query} home=${own?.defaultNamespace ?? "default"} />`;
  const denial = html`<p class="note">Your roles do not allow you to create objects.</p>`;
  return html`<${Heading} title="Create from YAML" />
    <${Waiting} source=${useSource(kinds)}>${own?.createsObjects === false ? denial : form}<//>`;
}

/** @param {{query: URLSearchParams, home: string}} props `home` is the user's default namespace */
function CreateForm({ query, home }) {
  // The namespace belongs to the text, which must never come back without it.
  const [draft, setDraft] = useDraft("create");
  const { text = "", namespace = query.get("namespace") ?? "", receipts = [] } = draft ?? {};
  const edit = (changes) => {
    const edited = { text, namespace, receipts, ...changes };
    setDraft(edited.text ? edited : null);
    if (edited.namespace !== (query.get("namespace") ?? ""))
      setQuery({ namespace: edited.namespace });
  };
  const [errors, setErrors] = useState(/** @type {any[]} */ ([]));
  const [reviewed, setReviewed] = useState(/** @type {Item[] | null} */ (null));
  const [created, setCreated] = useState(/** @type {Item[]} */ ([]));
  const task = useTask();
  const fallback = namespace.trim() || home;
  const review = async () => {
    setErrors([]);
    try {
      setReviewed(await (await creation()).review(text, fallback, receipts));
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
    if (failures.length) edit({ receipts: items.flatMap(({ receipt }) => receipt ?? []) });
    else setDraft(null);
  };
  const missing = reviewed?.filter(({ href }) => !href).length ?? 0;
  return html`
    <p class="soft">Objects of any kind, as YAML or JSON. Separate them with <code>---</code>.</p>
    <div class="filters"><label>Default namespace
      <input type="text" placeholder=${home} autocapitalize="off" value=${namespace}
        readonly=${task.isRunning} onInput=${(event) => edit({ namespace: event.target.value })} /></label></div>
    <${YamlField} text=${text} onEdit=${(edited) => edit({ text: edited })}
      isReadOnly=${task.isRunning} errors=${errors} onErrors=${setErrors} />
    <div class="buttons"><button class="primary" disabled=${!text} aria-busy=${task.isRunning}
      onClick=${() => task.run("Review", review)}>Review…</button></div>
    <div role="status"><ul class="results">${created.map(
      ({ href, label }) => html`<li key=${href}>
        <a href=${href}>${label}</a><${State} tone="good">Created<//></li>`,
    )}</ul></div>
    ${
      reviewed &&
      html`<${Confirm} title="Create ${missing === 1 ? "this object" : `${missing} objects`}?"
          action="Create" isWide onConfirm=${create} onClose=${() => setReviewed(null)}>
        ${reviewed.map((item) => html`<${Preview} item=${item} isOpen=${reviewed.length === 1} />`)}<//>`
    }`;
}

/** @param {{item: Item, isOpen: boolean}} props */
function Preview({ item: { label, preview, href }, isOpen }) {
  const note = href
    ? "An earlier attempt has created it, so it stays as it is."
    : "It needs an earlier object of this text, so a dry run cannot check it.";
  return html`<details class="preview" open=${isOpen}>
    <summary>${label} ${href && html`<${State} tone="good">Created<//>`}
      ${!href && !preview && html`<${State}>Not checked<//>`}</summary>
    ${preview ? html`<${Diff} before="" after=${preview} />` : html`<p>${note}</p>`}</details>`;
}
