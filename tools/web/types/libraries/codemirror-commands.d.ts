export { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
