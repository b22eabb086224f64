// The fields for the parameters of a job or an approval, with the server's error at its field.
import { html, useLayoutEffect, useRef } from "../../core/html.js";
import { sentence, withCommands } from "../../show/basics.js";
import { ComputedField } from "./choices.js";

/** Return whether `Parameters` shows a failure. @param {any} failure @param {any[]} parameters */
export function isAtField(failure, parameters) {
  return parameters.some(({ name }) => name === failure?.field);
}

/** Return the names and values to send. @param {HTMLFormElement} form @param {any[]} parameters */
export function filledIn(form, parameters) {
  // An emptied field with a default means "", or the server would apply the default again.
  const hasDefault = (name) => parameters.some((each) => each.name === name && each.default);
  return [...new FormData(form)].filter(([name, value]) =>
    value instanceof File ? value.name : value || hasDefault(name),
  );
}

/** @param {{parameters: any[], failure: any, computedFor?: (name: string) => any}} props */
export function Parameters({ parameters, failure, computedFor }) {
  return parameters.map(
    (
      parameter,
    ) => html`<${Parameter} key=${parameter.name} parameter=${parameter} computed=${computedFor?.(parameter.name)}
      failure=${failure?.field === parameter.name ? failure : null} />`,
  );
}

/** @param {{parameter: any, failure: any, computed: any}} props */
function Parameter({ parameter, failure, computed }) {
  const label = useRef(/** @type {HTMLLabelElement | null} */ (null));
  useLayoutEffect(() => {
    const control = label.current?.control;
    control?.setAttribute("aria-invalid", String(Boolean(failure)));
    if (failure) control?.focus();
  }, [failure]);
  return html`<label ref=${label}><span>${parameter.name}${parameter.required && " *"}</span>
    <${parameter.choices_from ? ComputedField : Field} parameter=${parameter} ...${computed} />
    ${failure && html`<small class="bad" role="alert">${sentence(failure.message)}</small>`}
    ${failure?.hint && html`<small>${withCommands(sentence(failure.hint))}</small>`}
    <small class="soft">${parameter.description}</small></label>`;
}

/** @param {{parameter: any}} props */
function Field({ parameter }) {
  const { name, type, choices = [], pattern, required, secret } = parameter;
  const usual = parameter.default ?? "";
  if (type === "file") return html`<input name=${name} required=${required} type="file" />`;
  const values = type === "boolean" ? ["true", "false"] : choices;
  if (values.length) {
    const chosen = type === "boolean" ? usual.toLowerCase() : usual;
    return html`<select name=${name} required=${required && !usual}>
      ${!usual && html`<option></option>`}
      ${values.map((value) => html`<option key=${value} value=${value} selected=${value === chosen}>${value}</option>`)}
    </select>`;
  }
  // An input would drop the line breaks.
  if (usual.includes("\n") && !secret) {
    return html`<textarea name=${name} required=${required} defaultValue=${usual}></textarea>`;
  }
  return html`<input name=${name} required=${required} defaultValue=${usual} autocomplete="off"
    type=${secret ? "password" : "text"} pattern=${pattern || undefined} />`;
}
