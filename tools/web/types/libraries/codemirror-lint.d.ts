export { lintGutter, setDiagnostics } from "@codemirror/lint";
