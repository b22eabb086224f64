// The logs of many containers as one, ordered by time.
import { PODS, pathOf } from "./kubernetes.js";
import { textLines } from "./lines.js";
import { Source } from "./source.js";

export const LINES_MAX = 5_000;
/** Progress bars write one line without an end. */
export const LINE_LENGTH_MAX = 16_384;
const TAIL_LINES = 500;
const TIMESTAMP = /^(\d{4}-\S+:\d\d)(\.\d+)?(Z|[+-]\d\d:\d\d) /;

/**
 * One start of a container.
 * @typedef {object} Instance
 * @property {{namespace: string, name: string, uid: string}} pod
 * @property {string} container
 * @property {number} restartCount
 * @property {boolean} isRunning
 * @property {string} label what precedes its lines
 */

/** @typedef {{timeUs: number, text: string}} Line */

/** The log of one container through all its restarts. After an interruption, no line comes twice. */
class ContainerLog extends Source {
  #timeUs = 0;
  /** The restart count of the last instance that was read to its end. */
  #completed = -1;

  /** @param {Instance} instance @param {(lines: Line[]) => void} onLines */
  constructor(instance, onLines) {
    super();
    this.isShared = false;
    this.instance = instance;
    this.onLines = onLines;
  }

  /** @param {Instance} instance */
  update(instance) {
    const hasRestarted = instance.restartCount !== this.instance.restartCount;
    this.instance = instance;
    if (hasRestarted) this.restart();
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const { pod, container, restartCount, isRunning } = this.instance;
    if (!isRunning && this.#completed === restartCount) return;
    const knownUs = this.#timeUs;
    const query = new URLSearchParams({
      container,
      follow: "true",
      timestamps: "true",
      tailLines: String(knownUs ? LINES_MAX : TAIL_LINES),
      ...(knownUs && { sinceTime: new Date(knownUs / 1000).toISOString() }),
    });
    const path = `${pathOf(PODS, pod.namespace, pod.name)}/log?${query}`;
    for await (const batch of textLines(path, { signal, accept: "*/*" }, LINE_LENGTH_MAX)) {
      this.failure = null;
      const lines = batch.map((line) => this.#parsed(line));
      this.onLines(lines.filter(({ timeUs }) => timeUs > knownUs));
    }
    if (!isRunning) this.#completed = restartCount;
  }

  /** @param {string} line @returns {Line} */
  #parsed(line) {
    const [prefix = "", seconds, fraction = "0", zone] = TIMESTAMP.exec(line) ?? [];
    const ownUs = Date.parse(seconds + zone) * 1000 + Math.floor(Number(fraction) * 1e6);
    const timeUs = prefix ? ownUs : this.#timeUs;
    this.#timeUs = Math.max(this.#timeUs, timeUs);
    return { timeUs, text: `${this.instance.label}  ${line.slice(prefix.length)}` };
  }
}

/** The latest lines of a changing set of containers. Those of containers that have left stay. */
export class MergedLog extends Source {
  isShared = false;
  /** @type {Map<string, {log: ContainerLog, stop: () => void}>} by pod and container */
  #followed = new Map();
  /** @type {Line[]} */
  #lines = [];
  /** @type {string[] | null} */
  #texts = null;

  /** The list is a new one after each change, and only then. */
  get texts() {
    this.#texts ??= this.#trim().map(({ text }) => text);
    return this.#texts;
  }

  /** The containers whose log cannot be read at the moment. */
  get failed() {
    return [...this.#followed.values()].map(({ log }) => log).filter(({ failure }) => failure);
  }

  /** Follow these containers, and no others. @param {Instance[]} instances */
  setInstances(instances) {
    const wanted = new Map(instances.map((one) => [`${one.pod.uid}/${one.container}`, one]));
    for (const [key, { stop }] of this.#followed) {
      if (wanted.has(key)) continue;
      stop();
      this.#followed.delete(key);
    }
    for (const [key, instance] of wanted) {
      const known = this.#followed.get(key);
      if (known) known.log.update(instance);
      else {
        const log = new ContainerLog(instance, (lines) => this.#add(lines));
        this.#followed.set(key, { log, stop: log.subscribe(() => this.changed()) });
      }
    }
  }

  /** @param {Line[]} lines */
  #add(lines) {
    for (const line of lines) this.#lines.push(line);
    if (this.#lines.length > 2 * LINES_MAX) this.#trim();
    this.#texts = null;
    this.changed();
  }

  #trim() {
    this.#lines = this.#lines.sort((a, b) => a.timeUs - b.timeUs).slice(-LINES_MAX);
    return this.#lines;
  }
}
