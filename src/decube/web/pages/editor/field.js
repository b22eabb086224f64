// A field for YAML, with its errors below it. The editor and the parser load when they are needed.
import { html, useLayoutEffect, useRef, useState } from "../core/html.js";
import { NotLoaded, sentence } from "../show/basics.js";

/** @typedef {import("./documents.js").LineError} LineError */

const ERRORS_MAX = 20;
const CHECK_DELAY_MS = 500;
/** Only tabs at the start of a line: after spaces, they can be the content of a block scalar. */
const INDENTING_TABS = /^\t+/gm;

/**
 * @param {object} props
 * @param {string} props.text
 * @param {(text: string) => void} props.onEdit
 * @param {LineError[]} props.errors
 * @param {(errors: LineError[]) => void} props.onErrors gets the syntax errors after an edit
 * @param {boolean} [props.isReadOnly]
 */
export function YamlField(props) {
  const { text, errors, isReadOnly = false } = props;
  const box = useRef(/** @type {any} */ (null));
  const latest = useRef(props);
  latest.current = props;
  const timer = useRef(0);
  const [editor, setEditor] = useState(
    /** @type {import("./code_mirror.js").CodeMirror?} */ (null),
  );
  const [hasFailed, setHasFailed] = useState(false);
  const checkSyntax = async () => {
    const { syntaxErrors } = await import("./documents.js");
    const found = syntaxErrors(latest.current.text);
    // The server's errors stay while the user corrects them.
    const wasBroken = latest.current.errors.some(({ isSyntax }) => isSyntax);
    if (found.length || wasBroken) latest.current.onErrors(found);
  };
  const edit = (edited) => {
    latest.current.onEdit(edited);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => checkSyntax().catch(() => setHasFailed(true)), CHECK_DELAY_MS);
  };
  useLayoutEffect(() => {
    import("./code_mirror.js").then(
      ({ CodeMirror }) => box.current && setEditor(new CodeMirror(box.current, edit)),
      () => setHasFailed(true),
    );
    return () => clearTimeout(timer.current);
  }, []);
  useLayoutEffect(() => () => editor?.destroy(), [editor]);
  useLayoutEffect(() => editor?.setText(text), [editor, text]);
  useLayoutEffect(() => editor?.setReadOnly(isReadOnly), [editor, isReadOnly]);
  useLayoutEffect(() => editor?.setErrors(errors), [editor, errors]);
  const hasTabs = errors.some(({ isSyntax }) => isSyntax) && text.search(INDENTING_TABS) >= 0;
  const untab = () => edit(text.replace(INDENTING_TABS, (tabs) => "  ".repeat(tabs.length)));
  return html`<div class="yaml" ref=${box}></div>
    ${hasFailed && html`<${NotLoaded} />`}
    ${
      errors.length > 0 &&
      html`<div class="problem errors" role="alert">
        ${errors.slice(0, ERRORS_MAX).map(
          ({ line, message }) => html`<p>
            ${line && html`<button onClick=${() => editor?.goTo(line)}>Line ${line}</button> `}
            ${line ? message : sentence(message)}</p>`,
        )}
        ${errors.length > ERRORS_MAX && html`<p>And ${errors.length - ERRORS_MAX} more.</p>`}
        ${hasTabs && html`<p><button onClick=${untab}>Indent with spaces</button></p>`}</div>`
    }`;
}
