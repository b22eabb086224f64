// CodeMirror, set up for YAML. It renders only the visible lines, so a large object stays fast.
// Tab moves the focus, as everywhere (WCAG 2.1.2); Ctrl-] and Ctrl-[ indent.
import { defaultKeymap, history, historyKeymap } from "../libraries/codemirror-commands.js";
import { yaml } from "../libraries/codemirror-lang-yaml.js";
import { HighlightStyle, syntaxHighlighting } from "../libraries/codemirror-language.js";
import { lintGutter, setDiagnostics } from "../libraries/codemirror-lint.js";
import { search, searchKeymap } from "../libraries/codemirror-search.js";
import { Compartment, EditorState, Transaction } from "../libraries/codemirror-state.js";
import {
  EditorView,
  highlightSpecialChars,
  keymap,
  lineNumbers,
} from "../libraries/codemirror-view.js";
import { tags } from "../libraries/lezer-highlight.js";

const COLOURS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--link)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.comment, tags.meta], color: "var(--soft)" },
  { tag: [tags.labelName, tags.typeName, tags.keyword], color: "var(--second)" },
]);

/**
 * Type over a selection. Chromium would keep its colour in an inline style, which the CSP blocks.
 * @param {InputEvent} event @param {EditorView} view
 */
function replaceSelection({ inputType, data }, view) {
  const { state } = view;
  if (inputType !== "insertText" || !data || state.selection.main.empty || state.readOnly) {
    return false;
  }
  view.dispatch(state.replaceSelection(data), { scrollIntoView: true, userEvent: "input.type" });
  return true;
}

export class CodeMirror {
  #readOnly = new Compartment();
  #isSetting = false;
  #text = "";
  #view;

  /** @param {HTMLElement} parent @param {(text: string) => void} onEdit */
  constructor(parent, onEdit) {
    const extensions = [
      lineNumbers(),
      lintGutter(),
      highlightSpecialChars(),
      history(),
      search({ top: true }),
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
      yaml(),
      syntaxHighlighting(COLOURS),
      this.#readOnly.of([]),
      EditorView.cspNonce.of(document.getElementById("start")?.nonce ?? ""),
      EditorView.contentAttributes.of({ "aria-label": "YAML", tabindex: "0" }),
      EditorView.clipboardInputFilter.of((text) => text.replace(/^\ufeff/, "")),
      EditorView.domEventHandlers({ beforeinput: replaceSelection }),
      EditorView.updateListener.of(({ docChanged, state }) => {
        if (!docChanged || this.#isSetting) return;
        this.#text = state.doc.toString();
        onEdit(this.#text);
      }),
    ];
    this.#view = new EditorView({ parent, extensions });
  }

  /** Replace only the part that differs, which keeps the scroll position. @param {string} text */
  setText(text) {
    const old = this.#text;
    if (text === old) return;
    const shorter = Math.min(old.length, text.length);
    let head = 0;
    while (head < shorter && old[head] === text[head]) head += 1;
    let tail = 0;
    while (head + tail < shorter && old.at(-1 - tail) === text.at(-1 - tail)) tail += 1;
    this.#text = text;
    this.#isSetting = true;
    this.#view.dispatch({
      changes: { from: head, to: old.length - tail, insert: text.slice(head, text.length - tail) },
      annotations: Transaction.addToHistory.of(false),
    });
    this.#isSetting = false;
  }

  /** @param {boolean} isReadOnly */
  setReadOnly(isReadOnly) {
    const effects = this.#readOnly.reconfigure(EditorState.readOnly.of(isReadOnly));
    this.#view.dispatch({ effects });
  }

  /** @param {import("./documents.js").LineError[]} errors */
  setErrors(errors) {
    const diagnostics = errors.flatMap(({ line, message }) => {
      if (!line) return [];
      const { from, to, text } = this.#line(line);
      const indent = text.length - text.trimStart().length;
      return [{ from: from + indent, to, message, severity: /** @type {const} */ ("error") }];
    });
    this.#view.dispatch(setDiagnostics(this.#view.state, diagnostics));
  }

  /** Put the cursor at the end of a line. @param {number} line */
  goTo(line) {
    const anchor = this.#line(line).to;
    const effects = EditorView.scrollIntoView(this.#line(line).from, { y: "center" });
    this.#view.dispatch({ selection: { anchor }, effects });
    this.#view.focus();
  }

  destroy() {
    this.#view.destroy();
  }

  /** @param {number} number */
  #line(number) {
    const { doc } = this.#view.state;
    return doc.line(Math.min(number, doc.lines));
  }
}
