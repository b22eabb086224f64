// Restores a namespace or one volume, like `decube backups restore`.
import { html, useState } from "../../core/html.js";
import { useAllowed } from "../../core/permissions.js";
import { useGo } from "../../core/router.js";
import { withCommands } from "../../show/basics.js";
import { Checkbox, TextField } from "../../show/choices.js";
import { Confirm } from "../../show/dialog.js";
import { prose } from "../../show/prose.js";
import { visible } from "../../show/text.js";
import { Age } from "../../show/time.js";
import { pathOf, start } from "./api.js";

/** @param {{backup: any, onClose: () => void}} props */
export function RestoreDialog({ backup, onClose }) {
  const { id, namespace, errors } = backup;
  const [form, setForm] = useState({
    volume: "",
    claim: "",
    target: "",
    overwrite: false,
    start: false,
    isPartial: false,
  });
  const change = (field) => (value) => setForm((earlier) => ({ ...earlier, [field]: value }));
  const go = useGo();
  const { volume, overwrite } = form;
  const [target, claim] = [form.target.trim() || namespace, form.claim.trim() || volume];
  const isWholeCopy = target !== namespace && !volume;
  const lacksParts = errors.length > 0 && !volume;
  const access = {
    verb: "create",
    group: "decube",
    resource: "backups/restore",
    namespace: target,
  };
  const isDenied = useAllowed(access) === false;
  const restore = async () => {
    const request = {
      backup: id,
      to_namespace: target === namespace ? "" : target,
      volume,
      to_volume: volume && claim !== volume ? claim : "",
      overwrite,
      allow_partial: lacksParts && form.isPartial,
      start: isWholeCopy && form.start,
    };
    go(await start(pathOf(namespace, "restore"), request));
  };
  return html`<${Confirm} title="Restore ${id}?" action=${overwrite ? "Overwrite" : "Restore"}
      isDestructive=${overwrite} isDisabled=${isDenied || (lacksParts && !form.isPartial)}
      onConfirm=${restore} onClose=${onClose}>
    <p>This backup of <strong>${namespace}</strong> was taken <${Age} of=${backup.created_at} /> ago.</p>
    <${PartChoice} volumes=${backup.volumes} onChange=${change("volume")} />
    <${TextField} label="Into the namespace" usual=${namespace} value=${form.target} onChange=${change("target")} />
    ${isDenied && html`<p class="note danger">You may not restore into ${visible(target)}.</p>`}
    ${volume && html`<${TextField} label="Into the claim" usual=${volume} value=${form.claim} onChange=${change("claim")} />`}
    ${
      lacksParts &&
      html`<p>This backup is partial:</p>
        <ul>${errors.map((error) => html`<li key=${error}>${prose(error)}</li>`)}</ul>
        <${Checkbox} isChecked=${form.isPartial} onChange=${change("isPartial")}>
        Accept that. A volume that it lacks starts empty, unless it still exists.<//>`
    }
    ${
      isWholeCopy &&
      html`<${Checkbox} isChecked=${form.start} onChange=${change("start")}>
        ${withCommands(`Let the copy run at once, with the Secrets of the original. Otherwise it waits for \`decube backups start -n ${visible(target)}\`.`)}<//>`
    }
    <${Checkbox} isChecked=${overwrite} onChange=${change("overwrite")}>Overwrite what exists<//>
    <${Effects} target=${target} claim=${volume && claim} overwrite=${overwrite} />
  <//>`;
}

/** @param {{volumes: any[], onChange: (volume: string) => void}} props */
function PartChoice({ volumes, onChange }) {
  const saved = volumes.filter(({ state }) => state === "Saved");
  return html`<p><label class="choice">What to restore
    <select onChange=${(event) => onChange(event.target.value)}>
      <option value="">All objects and volumes</option>
      ${saved.map(({ name }) => html`<option key=${name} value=${name}>Only the volume ${name}</option>`)}
    </select></label></p>`;
}

/** @param {{target: string, claim: string, overwrite: boolean}} props */
function Effects({ target, claim, overwrite }) {
  const what = claim ? `the volume ${visible(claim)}` : "all objects and volumes";
  const effect = overwrite
    ? html`<p class="note danger">This overwrites ${what} in <strong>${visible(target)}</strong> with
        the state of the backup. Stop the pods of a volume first. A replaced volume can be undeleted.</p>`
    : html`<p class="note">This only creates what is missing in <strong>${visible(target)}</strong>.
        Objects and volumes that exist stay as they are.</p>`;
  return html`<div aria-live="polite">${effect}</div>
    ${!claim && html`<p class="soft">No pod starts before its volumes are complete. Access and quotas never grow.</p>`}`;
}
