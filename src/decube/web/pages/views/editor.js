// The YAML of an object. It follows the object, except while it has the focus or an edit.
import { Consequences } from "../actions/consequences.js";
import { useDraft } from "../core/drafts.js";
import { html, useMemo, useState } from "../core/html.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { objectText } from "../core/yaml.js";
import { YamlField } from "../editor/field.js";
import { Confirm, useTask } from "../show/dialog.js";
import { Diff } from "../show/diff.js";

/** @param {{kind: import("../core/kubernetes.js").Kind, object: any}} props */
export function Editor({ kind, object }) {
  const { name, namespace } = object.metadata;
  const mayUpdate = useAllowed(accessTo("update", kind, object));
  const [draft, setDraft] = useDraft([kind.group, kind.resource, namespace, name].join("/"));
  // A new version would move the cursor just before the user types.
  const [atFocus, setAtFocus] = useState(null);
  const shown = atFocus ?? object;
  const original = useMemo(() => draft?.original ?? objectText(shown), [draft?.original, shown]);
  const [errors, setErrors] = useState(/** @type {any[]} */ ([]));
  const [pending, setPending] = useState(/** @type {any} */ (null));
  const [isSaved, setIsSaved] = useState(false);
  const task = useTask();
  const edit = (text) => {
    setIsSaved(false);
    setDraft(text === original ? null : { original, text });
  };
  const discard = () => {
    setDraft(null);
    setErrors([]);
  };
  const review = async () => {
    setErrors([]);
    try {
      const { Update } = await import("../editor/update.js");
      const update = new Update(kind, draft);
      setPending({ update, review: await update.review() });
    } catch (error) {
      setErrors(/** @type {any} */ (error).errors ?? [error]);
    }
  };
  const save = async () => {
    const changed = await pending.update.save(pending.review);
    if (changed) setPending({ ...pending, review: changed });
    else discard();
    setIsSaved(!changed);
    return !changed;
  };
  return html`
    <div onFocusIn=${() => setAtFocus(object)} onFocusOut=${() => setAtFocus(null)}>
      <${YamlField} text=${draft?.text ?? original} onEdit=${edit}
        isReadOnly=${!mayUpdate || task.isRunning} errors=${errors} onErrors=${setErrors} /></div>
    ${mayUpdate === false && html`<p class="soft">You may read this object, but not update it.</p>`}
    ${
      mayUpdate &&
      html`<div class="buttons">
        <button class="primary" disabled=${!draft} aria-busy=${task.isRunning}
          onClick=${() => task.run("Review", review)}>Review changes…</button>
        <button disabled=${!draft} onClick=${discard}>Discard</button>
        <span class="good" role="status">${isSaved && "Saved."}</span></div>`
    }
    ${
      pending &&
      html`<${SaveDialog} name=${name} review=${pending.review} onConfirm=${save}
        onClose=${() => setPending(null)} />`
    }`;
}

/** @param {{name: string, review: import("../editor/update.js").Review}} props */
function SaveDialog({ name, review: { before, after, object, conflicts }, ...handlers }) {
  const hasConflicts = conflicts.length > 0;
  return html`<${Confirm} title="Save ${name}?" action=${hasConflicts ? "Overwrite" : "Save"} isWide
      isDestructive=${hasConflicts} isDisabled=${before === after} ...${handlers}>
    ${
      hasConflicts &&
      html`<p class="note warning" role="alert">While you edited, someone else changed
        ${" "}<code>${conflicts.join(", ")}</code>. Saving overwrites that.</p>`
    }
    <p class="soft">The latest version, compared with the result of a server-side dry run:</p>
    <${Diff} before=${before} after=${after} />
    ${before !== after && html`<${Consequences} key=${after} change=${{ type: "update", manifest: object }} />`}
  <//>`;
}
