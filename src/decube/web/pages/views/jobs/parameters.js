// The fields for the parameters of a job or an approval, with the server's error at its field.
import { html, useLayoutEffect, useRef, useState } from "../../core/html.js";
import { sentence, withCommands } from "../../show/basics.js";
import { ComputedField } from "./choices.js";

const ROWS_MAX = 12;
/** Phones would capitalize and correct words. Browsers can send text away to check its spelling. */
const AS_TYPED = {
  autocomplete: "off",
  autocapitalize: "off",
  autocorrect: false,
  spellcheck: false,
};

/** Return whether `Parameters` shows a failure. @param {any} failure @param {any[]} parameters */
export function isAtField(failure, parameters) {
  return parameters.some(({ name }) => name === failure?.field);
}

/** Return the names and values to send. @param {HTMLFormElement} form @param {any[]} parameters */
export function filledIn(form, parameters) {
  const defaultOf = (name) => parameters.find((parameter) => parameter.name === name)?.default;
  // An emptied field with a default means "", or the server would apply the default again.
  const filled = [...new FormData(form)].filter(([name, value]) =>
    value instanceof File ? value.name : value || defaultOf(name),
  );
  // A browser turns every line break into a line feed, also in a default that was not touched.
  const isDefault = (name, value) => value === defaultOf(name)?.replace(/\r\n?/g, "\n");
  return filled.map(([name, value]) => [name, isDefault(name, value) ? defaultOf(name) : value]);
}

/** @param {{parameters: any[], failure: any, computedFor?: (name: string) => any}} props */
export function Parameters({ parameters, failure, computedFor }) {
  // What was typed as a secret must not appear if the parameter stops being one.
  return parameters.map(
    (
      parameter,
    ) => html`<${Parameter} key="${parameter.name} ${parameter.secret}" parameter=${parameter}
      computed=${computedFor?.(parameter.name)} failure=${failure?.field === parameter.name ? failure : null} />`,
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
    <small class="soft">${parameter.description}</small>
    ${parameter.pattern && html`<small class="soft">Must match <code>${parameter.pattern}</code></small>`}</label>`;
}

/**
 * Its value stays when the job is published again. Only the server checks patterns: those of
 * browsers have another syntax.
 * @param {{parameter: any}} props
 */
function Field({ parameter }) {
  const { name, type = "string", choices = [], required, secret } = parameter;
  const usual = parameter.default ?? "";
  const [value, setValue] = useState(type === "boolean" ? usual.toLowerCase() : usual);
  if (type === "file") return html`<input name=${name} required=${required} type="file" />`;
  const control = { name, required, value, onInput: (event) => setValue(event.target.value) };
  const offered = type === "boolean" ? ["true", "false"] : choices;
  if (offered.length) {
    const isGone = value !== "" && !offered.includes(value);
    return html`<select ...${control}>
      ${(!usual || !value) && html`<option key="" value=""></option>`}
      ${isGone && html`<option key=${value} value=${value}>${value} (no longer a choice)</option>`}
      ${offered.map((choice) => html`<option key=${choice} value=${choice}>${choice}</option>`)}
    </select>`;
  }
  if (type !== "string") {
    return html`<input ...${control} ...${AS_TYPED} type=${secret ? "password" : "text"} />`;
  }
  // An input would drop the line breaks of what is pasted.
  const rows = Math.min(value.split("\n").length, ROWS_MAX);
  return html`<textarea ...${control} ...${AS_TYPED} class=${secret ? "secret" : ""} rows=${rows}></textarea>`;
}
