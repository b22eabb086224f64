// A streaming log viewer with a search. Only the end of a long log stays in the page.

import { Failure, request } from "../core/api.js";
import { download } from "../core/download.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../core/html.js";
import { LINE_LENGTH_MAX, LINES_MAX } from "../core/logs.js";
import { Problem } from "./basics.js";
import { useTask } from "./dialog.js";
import { visible } from "./text.js";

const DRAW_MS = 100;
const ESCAPE = "\u001b";
const COLOURS = new RegExp(`${ESCAPE}\\[[0-9;]*[mK]`, "g");

/** Return a line without colours, and with visible control characters. @param {string} line */
function readable(line) {
  return visible(line.replace(COLOURS, "").replace(/\r$/, ""));
}

/** Return the end of a line that is too long, with a mark. @param {string} line */
function shortened(line) {
  return line.length > LINE_LENGTH_MAX ? `…${line.slice(1 - LINE_LENGTH_MAX)}` : line;
}

/**
 * @param {object} props
 * @param {string} props.path responds with text, possibly without an end
 * @param {string} props.name
 * @param {{path: string, file: string}} [props.whole] from where all of it can be downloaded
 */
export function Log({ path, name, whole }) {
  const saving = useTask();
  const [lines, setLines] = useState(/** @type {string[]} */ ([]));
  const [failure, setFailure] = useState(/** @type {any} */ (null));
  const [isOpen, setIsOpen] = useState(true);
  const [attempt, setAttempt] = useState(0);

  useEffect(() => {
    const running = new AbortController();
    /** @type {string[]} */
    let kept = [""];
    setFailure(null);
    setIsOpen(true);
    const timer = setInterval(() => setLines(kept), DRAW_MS);
    const follow = async () => {
      const response = await request(path, { signal: running.signal, accept: "*/*" });
      const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
      const decoder = new TextDecoder();
      for (;;) {
        const { value, done } = await reader.read().catch(() => {
          throw new Failure(0, "the connection to the server broke");
        });
        if (done) return;
        const [first, ...more] = decoder.decode(value, { stream: true }).split("\n");
        const added = [(kept.at(-1) ?? "") + first, ...more];
        kept = [...kept.slice(0, -1), ...added.map(shortened)].slice(-LINES_MAX);
      }
    };
    follow()
      .catch((error) => !running.signal.aborted && setFailure(error))
      .finally(() => {
        if (running.signal.aborted) return;
        clearInterval(timer);
        setLines(kept);
        setIsOpen(false);
      });
    return () => {
      running.abort();
      clearInterval(timer);
    };
  }, [path, attempt]);
  const save = ({ path, file }) => saving.run(`Log of ${name}`, () => download(path, file));
  const status = html`<span class="soft">${isOpen ? "live" : !failure && "complete"}</span>
    ${!isOpen && html`<button onClick=${() => setAttempt(attempt + 1)}>Read again</button>`}
    ${whole && html`<button aria-busy=${saving.isRunning} onClick=${() => void save(whole)}>Download</button>`}`;
  return html`<${LogLines} name=${name} lines=${lines} tools=${status} failure=${failure ?? saving.failure} />`;
}

/**
 * Lines with a search. They scroll with their end, unless the user has scrolled up.
 * @param {{name: string, lines: string[], tools: any, failure?: any}} props
 */
export function LogLines({ name, lines, tools, failure }) {
  const [search, setSearch] = useState("");
  const box = useRef(/** @type {HTMLPreElement | null} */ (null));
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (box.current && isAtEnd.current) box.current.scrollTop = box.current.scrollHeight;
  }, [lines, search]);

  const isCut = lines.length >= LINES_MAX;
  const needle = search.toLowerCase();
  const shown = lines.map(readable).filter((line) => line.toLowerCase().includes(needle));
  const scrolled = ({ target }) => {
    isAtEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 30;
  };
  return html`
    <div class="filters">
      <input type="search" id="search" placeholder="Search  /" aria-label="Search the log" value=${search}
        onInput=${(event) => setSearch(event.target.value)} />
      ${tools}
      ${isCut && html`<span class="soft">the last ${LINES_MAX} lines</span>`}
    </div>
    ${failure && html`<${Problem} failure=${failure} />`}
    <pre class="log" hidden=${failure && lines.join("") === ""} ref=${box} onScroll=${scrolled} tabindex="0" role="log"
      aria-label="Log of ${name}">${shown.join("\n")}</pre>`;
}
