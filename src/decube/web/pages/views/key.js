// One key of the store: its value, and its earlier versions until a compaction.
import { call } from "../core/api.js";
import { html, useEffect, useState } from "../core/html.js";
import { list } from "../core/lists.js";
import { timeOf } from "../core/revisions.js";
import { to } from "../core/router.js";
import { server } from "../core/server.js";
import { useSource } from "../core/source.js";
import { DescriptionList, Heading, Problem, SignInNote, size } from "../show/basics.js";
import { Age } from "../show/time.js";

const HISTORY_MAX = 20;
const START_LENGTH = 60;

/** @typedef {{version: number, mod_revision: number, value: string, encoding: string} & any} Version */

/**
 * Read the versions of a key, the newest first, until one that is known.
 * @param {string} key @param {Version[]} known
 */
async function history(key, known) {
  /** @type {Version[]} */
  const found = [];
  let revision = 0;
  while (found.length < HISTORY_MAX) {
    const query = new URLSearchParams({ key, revision: String(revision) });
    const version = await call(`api/v1/key?${query}`).then(
      (response) => response.key,
      (error) => {
        if (!found.length) throw error;
      },
    );
    // Earlier versions were compacted.
    if (!version) break;
    if (known[0]?.mod_revision === version.mod_revision) {
      return [...found, ...known].slice(0, HISTORY_MAX);
    }
    found.push(version);
    if (version.version === 1) break;
    // Before this revision, the previous version was current.
    revision = version.mod_revision - 1;
  }
  return found;
}

/** @param {{path: string[]}} props */
export function Key({ path: [key] }) {
  const [versions, setVersions] = useState(/** @type {Version[]} */ ([]));
  const [chosen, setChosen] = useState(0);
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const { state, failure: silence } = useSource(server);
  useSource(list("snapshots"));
  useEffect(() => {
    let isOld = false;
    history(key, versions).then(
      (found) => {
        // Use a late response, unless a newer one has arrived.
        setVersions((now) => (isOld && now[0]?.mod_revision > found[0].mod_revision ? now : found));
        setFailure(null);
      },
      (error) => isOld || setFailure(error),
    );
    return () => {
      isOld = true;
    };
  }, [key, state?.store.revision, !silence]);
  if (failure?.needsSignIn) return html`<${Heading} title=${key} /><${SignInNote} />`;
  const shown = versions.find((candidate) => candidate.mod_revision === chosen) ?? versions[0];
  return html`<nav class="path"><a href=${to(["keys"])}>Keys</a></nav><${Heading} title=${key} />
    ${failure && html`<${Problem} failure=${failure} />`}
    ${
      shown &&
      html`
      <${DescriptionList} entries=${[
        [
          "Version",
          `${shown.version}${shown === versions[0] && !failure ? ", the current one" : ""}`,
        ],
        ["Written", html`<${Time} revision=${shown.mod_revision} />`],
        ["Size", size(shown.size)],
        ["Lease", shown.lease],
      ]} />
      <pre class="log" tabindex="0">${pretty(shown)}</pre>
      <h2>History</h2>
      <div class="plain"><table>
        <thead><tr><th scope="col">Version</th><th scope="col">Revision</th><th scope="col">Written</th>
          <th scope="col">Value</th></tr></thead>
        <tbody>${versions.map(
          (version) => html`
          <tr key=${version.mod_revision} aria-current=${version === shown ? "true" : undefined}>
            <td><button onClick=${() => setChosen(version.mod_revision)}>${version.version}</button></td>
            <td>${version.mod_revision}</td>
            <td><${Time} revision=${version.mod_revision} /></td>
            <td><code>${startOf(version)}</code></td></tr>`,
        )}</tbody></table></div>`
    }`;
}

/** When a revision was written, as far as it is known. @param {{revision: number}} props */
function Time({ revision }) {
  const { at, text } = timeOf(revision);
  return at ? html`<${Age} of=${at} /> ago` : html`<span class="soft">${text}</span>`;
}

/** @param {Version} version */
function startOf({ value, encoding }) {
  if (encoding === "base64") return "(not text)";
  return value.length > START_LENGTH ? `${value.slice(0, START_LENGTH)}…` : value;
}

/** @param {Version} version */
function pretty({ value, encoding }) {
  if (encoding === "base64") return `(not text, in base64)\n${value}`;
  try {
    const parsed = JSON.parse(value);
    // Parsing rounds long numbers and drops repeated names, which would show another value.
    const compact = value.replace(/("(?:[^"\\]|\\.)*")|\s+/g, "$1");
    return JSON.stringify(parsed) === compact ? JSON.stringify(parsed, null, 2) : value;
  } catch {
    return value;
  }
}
