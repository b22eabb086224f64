// The columns that `kubectl get` shows for an object, also those of a custom resource.
import { html } from "../../core/html.js";
import { selectorOfName, table } from "../../core/kubernetes.js";
import { useSource } from "../../core/source.js";
import { DescriptionList } from "../../show/basics.js";
import { numericColumnOf } from "../../show/cells.js";

const SHOWN_ELSEWHERE = ["Name", "Age", "Created At", "Containers", "Images", "Selector"];

/** @param {{kind: import("../../core/kubernetes.js").Kind, object: any}} props */
export function PrinterColumns({ kind, object: { metadata } }) {
  const source = useSource(table(kind, metadata.namespace, "", selectorOfName(metadata.name)));
  const [row] = source.list;
  if (!row) return null;
  return html`<${DescriptionList} entries=${source.columns
    .map(({ name }, index, all) => [
      name,
      numericColumnOf(all, index)?.cell(row) ?? source.cell(row, name),
    ])
    .filter(([name]) => !SHOWN_ELSEWHERE.includes(String(name)))} />`;
}
