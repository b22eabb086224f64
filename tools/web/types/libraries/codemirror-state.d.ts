export { Compartment, EditorState, Transaction } from "@codemirror/state";
