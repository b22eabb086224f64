export { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
