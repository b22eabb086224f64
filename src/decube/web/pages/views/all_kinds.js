// Every kind that the server has.
import { html } from "../core/html.js";
import { kinds } from "../core/kinds.js";
import { toKind } from "../core/router.js";
import { useSource } from "../core/source.js";
import { Heading, Waiting } from "../show/basics.js";
import { DataTable } from "../show/table.js";

export function AllKinds() {
  useSource(kinds);
  const columns = [
    { name: "Kind", value: (kind) => kind.kind },
    { name: "Group", value: (kind) => kind.group || "core" },
    { name: "Resource", value: (kind) => kind.resource },
    { name: "Short names", value: (kind) => kind.shortNames.join(", ") },
    { name: "In namespaces", value: (kind) => (kind.isNamespaced ? "yes" : "no") },
  ];
  return html`<${Heading} title="All kinds" />
    <${Waiting} source=${kinds}>
      <${DataTable} name="kinds" columns=${columns} rows=${kinds.all}
        keyOf=${(kind) => `${kind.group}/${kind.resource}`}
        linkOf=${(kind) => toKind(kind)} /><//>`;
}
