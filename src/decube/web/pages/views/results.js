// What a run has produced: its log, values and files.
import { request } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { useAllowedForJob } from "../core/permissions.js";
import { DescriptionList, Pairs, Problem, size } from "../show/basics.js";
import { Log } from "../show/log.js";

/** @param {{run: any, name: string}} props */
export function RunLog({ run, name }) {
  const mayRead = useAllowedForJob("get", "runs/log", run.job, run.id);
  if (mayRead === false) return html`<p class="soft">Your roles do not include this log.</p>`;
  return (
    mayRead &&
    html`<${Log} key=${run.attempt} path="api/v1/runs/${run.id}/log?follow=true" name=${name} />`
  );
}

/** Save a file of a run. A link would not send the token. @param {string} id @param {string} name */
async function download(id, name) {
  const path = `api/v1/runs/${id}/files/${encodeURIComponent(name)}`;
  const response = await request(path, { accept: "*/*" });
  const link = document.createElement("a");
  // Without a type of its own, the content can never be shown as a page of this server.
  const content = new Blob([await response.blob()], { type: "application/octet-stream" });
  link.href = URL.createObjectURL(content);
  link.download = name.split("/").at(-1) ?? name;
  link.click();
  URL.revokeObjectURL(link.href);
}

/** @param {{run: any}} props */
export function Results({ run: { id, job, outputs = {}, files = [] } }) {
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const mayDownload = useAllowedForJob("get", "runs/files", job, id);
  const save = (name) => download(id, name).then(() => setFailure(null), setFailure);
  const buttons = files.map(
    (file) => html`<button key=${file.name} onClick=${() => void save(file.name)}>${file.name}
      ${" "}<span class="soft">${size(file.size_bytes)}</span></button> `,
  );
  const hasOutputs = Object.keys(outputs).length > 0;
  if (!hasOutputs && !files.length) return null;
  return html`<${DescriptionList} entries=${[
    ["Outputs", hasOutputs ? html`<${Pairs} of=${outputs} />` : ""],
    ["Files", mayDownload && files.length ? buttons : files.map((file) => file.name).join(", ")],
  ]} />
    ${failure && html`<${Problem} failure=${failure} />`}`;
}
