// The sites of an Ingress, and their certificates.
import { html } from "../../core/html.js";
import { Addresses } from "../../show/address.js";
import { SmallTable } from "../../show/small_table.js";
import { visible } from "../../show/text.js";
import { CertificatesOf } from "../certificates/list.js";
import { linkTo } from "./links.js";
import { PrinterColumns } from "./printer_columns.js";

/** @param {{kind: import("../../core/kubernetes.js").Kind, object: any}} props */
export function Ingress({ kind, object }) {
  const { namespace, name } = object.metadata;
  const { rules = [], tls } = object.spec;
  const rows = rules.flatMap(({ host, http }) =>
    (http?.paths ?? []).map(({ path = "", backend }) => ({
      Host: host ? html`<${Addresses} of=${[`${tls ? "https" : "http"}://${host}`]} />` : "any",
      Path: visible(path),
      Service: linkTo("core/services", backend.service?.name, namespace),
    })),
  );
  return html`<${PrinterColumns} kind=${kind} object=${object} />
    <${SmallTable} title="Rules" rows=${rows} />
    <${CertificatesOf} namespace=${namespace} ingresses=${[name]} />`;
}
