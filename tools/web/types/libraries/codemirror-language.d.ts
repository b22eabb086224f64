export { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
