export { search, searchKeymap } from "@codemirror/search";
