// The fields of a dialog.
import { html } from "../core/html.js";

/** A name, which is `usual` while it is empty. @param {{label: string, usual: string, value: string, onChange: (text: string) => void}} props */
export function TextField({ label, usual, value, onChange }) {
  return html`<p><label class="choice">${label}
    <input autocapitalize="off" autocomplete="off" spellcheck=${false} placeholder=${usual}
      value=${value} onInput=${(event) => onChange(event.target.value)} /></label></p>`;
}

/** @param {{isChecked: boolean, onChange: (isChecked: boolean) => void, children?: any}} props */
export function Checkbox({ isChecked, onChange, children }) {
  return html`<p><label class="consent"><input type="checkbox" checked=${isChecked}
    onChange=${(event) => onChange(event.target.checked)} /><span>${children}</span></label></p>`;
}
