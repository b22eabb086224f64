// Keys of the store, read again while it changes.
import { call } from "../core/api.js";
import { html, useEffect, useRef, useState } from "../core/html.js";
import { setQuery, to } from "../core/router.js";
import { server } from "../core/server.js";
import { useSource } from "../core/source.js";
import { Heading, Problem, SignInNote } from "../show/basics.js";
import { DataTable } from "../show/table.js";

const LIMIT = 1_000;
const TYPING_MS = 200;
const AGAIN_MS = 2_000;
/** Where DeCube keeps its own objects, and what follows them. */
const OWN = "/decube/";
const AFTER_OWN = `${OWN}\\xff`;

/** @typedef {{keys: any[], continue: string, revision: number}} Page */

const COLUMNS = [
  { name: "Key", value: (entry) => entry.key },
  { name: "Version", value: (entry) => entry.version },
  { name: "Changed at revision", value: (entry) => entry.mod_revision },
  { name: "Created at revision", value: (entry) => entry.create_revision, isExtra: true },
];

/**
 * Read the keys after another one. Those of DeCube's objects are skipped unless they are wanted.
 * @param {string} prefix @param {boolean} isWhole @param {string} after @param {number} revision
 * @returns {Promise<Page>}
 */
async function read(prefix, isWhole, after, revision) {
  const wanted = { prefix, limit: String(LIMIT), continue: after, revision: String(revision) };
  const page = await call(`api/v1/keys?${new URLSearchParams(wanted)}`);
  if (isWhole || !page.keys.some((entry) => entry.key.startsWith(OWN))) return page;
  const keys = page.keys.filter((entry) => !entry.key.startsWith(OWN));
  if (!page.continue.startsWith(OWN)) return { ...page, keys };
  const rest = await read(prefix, isWhole, AFTER_OWN, page.revision);
  return { ...rest, keys: [...keys, ...rest.keys] };
}

/** @param {{query: URLSearchParams}} props */
export function Keys({ query }) {
  const prefix = query.get("prefix") ?? "";
  const isWhole = query.get("own") === "yes" || prefix.startsWith(OWN);
  const [page, setPage] = useState(/** @type {Page | null} */ (null));
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const wanted = useRef("");
  const revision = useSource(server).state?.store.revision ?? 0;
  /** @param {Page} [before] */
  const load = async (before) => {
    const name = `${prefix} ${isWhole}`;
    wanted.current = name;
    try {
      const found = await read(prefix, isWhole, before?.continue ?? "", before?.revision ?? 0);
      if (wanted.current !== name) return;
      setPage({ ...found, keys: [...(before?.keys ?? []), ...found.keys] });
      setFailure(null);
    } catch (error) {
      if (wanted.current === name) setFailure(error);
    }
  };
  useEffect(() => {
    const timer = setTimeout(() => void load(), TYPING_MS);
    return () => clearTimeout(timer);
  }, [prefix, isWhole]);
  useEffect(() => {
    // Further pages show the store as it was for the first one.
    if (!page || page.keys.length > LIMIT || page.revision >= revision) return undefined;
    const timer = setTimeout(() => void load(), AGAIN_MS);
    return () => clearTimeout(timer);
  }, [page, revision > (page?.revision ?? 0), prefix, isWhole]);
  useEffect(() => {
    if (failure?.status !== 0 && !(failure?.status >= 500)) return undefined;
    const timer = setTimeout(() => void load(), AGAIN_MS);
    return () => clearTimeout(timer);
  }, [failure, prefix, isWhole]);
  if (failure?.needsSignIn) return html`<${Heading} title="Keys" /><${SignInNote} />`;
  const tools = html`<input type="text" placeholder="Prefix" aria-label="Prefix of the keys"
      value=${prefix} onInput=${(event) => setQuery({ prefix: event.target.value })} />
    <label><input type="checkbox" checked=${isWhole}
      onChange=${() => setQuery({ own: isWhole ? "" : "yes" })} /> also DeCube's own</label>`;
  return html`<${Heading} title="Keys" />
    ${failure && html`<${Problem} failure=${failure} />`}
    ${failure && !page && html`<div class="filters">${tools}</div>`}
    ${
      page &&
      html`
      <${DataTable} name="keys" columns=${COLUMNS} rows=${page.keys} tools=${tools}
        keyOf=${(entry) => entry.key} linkOf=${(entry) => to(["keys", entry.key])}
        empty=${html`There is no such key. <code>decube kv put greeting hello</code> writes one.`} />
      ${page.continue && html`<p><button onClick=${() => void load(page)}>More keys</button></p>`}`
    }`;
}
