// Kubernetes' API, which the server also serves for this page.
import { callExactly, Failure, isServerError } from "./api.js";
import { lines } from "./lines.js";
import { Source, shared } from "./source.js";
import { parseExactJson } from "./yaml.js";

export const METADATA = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io";
const END = "k8s.io/initial-events-end";
/** For an object that the user may get but not watch, as a team's own namespace. */
const POLL_MS = 5_000;
/** A watch with these parameters starts with the existing objects, up to a bookmark with the annotation `END`. */
const FROM_NOW = { sendInitialEvents: "true", resourceVersionMatch: "NotOlderThan" };

/**
 * @typedef {object} Kind
 * @property {string} group "" for the core group
 * @property {string} version
 * @property {string} resource
 * @property {string} kind
 * @property {boolean} isNamespaced
 * @property {string[]} verbs
 * @property {string[]} shortNames
 */

/**
 * @typedef {object} Row
 * @property {any[]} cells
 * @property {Metadata} metadata
 * @property {number} at when it arrived, because cells have ages of that moment
 */

/**
 * @typedef {object} Metadata
 * @property {string} name
 * @property {string} [namespace]
 * @property {string} uid
 * @property {string} [resourceVersion]
 * @property {{kind: string, name: string, uid: string}[]} [ownerReferences]
 * @property {Record<string, string>} [labels]
 * @property {string} creationTimestamp
 */

/** @param {Pick<Kind, "group" | "version" | "resource">} kind */
export function pathOf({ group, version, resource }, namespace = "", name = "") {
  const root = group ? `apis/${group}/${version}` : `api/${version}`;
  const scope = namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `kubernetes/${root}${scope}/${resource}${name && `/${encodeURIComponent(name)}`}`;
}

/**
 * Return a common kind without waiting for the list of all.
 * @param {string} resource @param {string} kind @param {string} [group] @param {string} [version]
 * @returns {Kind}
 */
export function commonKind(resource, kind, group = "", version = "v1") {
  return {
    group,
    version,
    resource,
    kind,
    isNamespaced: kind !== "Node",
    verbs: [],
    shortNames: [],
  };
}

export const PODS = commonKind("pods", "Pod");
export const NODES = commonKind("nodes", "Node");
export const EVENTS = commonKind("events", "Event");
export const REPLICA_SETS = commonKind("replicasets", "ReplicaSet", "apps");
const CONTROLLER_REVISIONS = commonKind("controllerrevisions", "ControllerRevision", "apps");
/** The kinds that store the revisions of workloads. */
export const REVISION_KINDS = {
  Deployment: REPLICA_SETS,
  StatefulSet: CONTROLLER_REVISIONS,
  DaemonSet: CONTROLLER_REVISIONS,
};

/**
 * Return the metadata that views use: annotations and managers would be most of a long list.
 * @param {any} metadata @returns {Metadata}
 */
function shown({
  name,
  namespace,
  uid,
  resourceVersion,
  ownerReferences,
  labels,
  creationTimestamp,
}) {
  return { name, namespace, uid, resourceVersion, ownerReferences, labels, creationTimestamp };
}

/**
 * Return a value that shares its equal parts with the previous one. Rows of one response share their
 * common strings, and without this a list would grow while its rows change.
 * @template T
 * @param {any} before @param {T} value
 * @returns {T}
 */
function withEqualParts(before, value) {
  if (before === value) return before;
  if (!before || !value || typeof value !== "object" || typeof before !== "object") return value;
  const names = Object.keys(value);
  let isEqual = names.length === Object.keys(before).length;
  for (const name of names) {
    value[name] = withEqualParts(before[name], value[name]);
    isEqual &&= value[name] === before[name];
  }
  return isEqual ? before : value;
}

/** The rows that `kubectl get` shows, kept current by a watch. */
export class Table extends Source {
  /** @type {{name: string, priority: number, type: string}[]} */
  columns = [];
  /** @type {Map<string, Row>} by uid */
  rows = new Map();
  /** @type {Row[] | null} by namespace and name, a new list after each change */
  #list = null;
  /** @type {string[] | null} the uids in the same order, until rows come or go */
  #order = null;

  /** @param {Kind} kind @param {string} namespace @param {string} selector @param {string} fields */
  constructor(kind, namespace, selector, fields) {
    super();
    this.path = pathOf(kind, namespace);
    this.selector = selector;
    this.fields = fields;
    this.revision = "";
  }

  /** The rows by namespace and name. The list is a new one after each change, and only then. */
  get list() {
    this.#order ??= [...this.rows]
      .map(([uid, { metadata }]) => ({ uid, name: `${metadata.namespace ?? ""}/${metadata.name}` }))
      .sort((a, b) => (a.name < b.name ? -1 : 1))
      .map(({ uid }) => uid);
    this.#list ??= this.#order.map((uid) => /** @type {Row} */ (this.rows.get(uid)));
    return this.#list;
  }

  /** Return the cell of a row in a column. @param {Row} row @param {string} column */
  cell(row, column) {
    return String(
      row.cells[this.columns.findIndex((definition) => definition.name === column)] ?? "",
    );
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const isNew = !this.revision;
    const start = isNew ? FROM_NOW : { resourceVersion: this.revision };
    const query = new URLSearchParams({ watch: "1", allowWatchBookmarks: "true", ...start });
    if (this.selector) query.set("labelSelector", this.selector);
    if (this.fields) query.set("fieldSelector", this.fields);
    const batches = lines(`${this.path}?${query}`, { accept: TABLE, signal });
    try {
      await this.#watch(batches, isNew ? new Map() : this.rows);
    } catch (error) {
      if (isServerError(error)) this.revision = "";
      throw error;
    }
  }

  /** @param {AsyncGenerator<any[]>} batches @param {Map<string, Row>} rows */
  async #watch(batches, rows) {
    for await (const batch of batches) {
      for (const event of batch) {
        if (event.type === "ERROR") {
          // The revision is compacted, or it is of a store that was replaced.
          this.revision = "";
          return;
        }
        this.#apply(event, rows);
      }
      this.failure = null;
      this.changed();
    }
  }

  /** @param {{type: string, object: any}} event @param {Map<string, Row>} rows */
  #apply({ type, object }, rows) {
    if (type === "BOOKMARK") {
      this.revision = object.metadata.resourceVersion;
      if (object.metadata.annotations?.[END]) {
        // An older list stays visible until the new one is complete.
        this.rows = rows;
        this.#list = this.#order = null;
        this.isLoaded = true;
        this.failure = null;
        this.changed();
      }
      return;
    }
    if (object.columnDefinitions) this.columns = object.columnDefinitions;
    for (const { cells, object: partial } of object.rows) {
      const { uid } = partial.metadata;
      if (type === "DELETED" || !rows.has(uid)) this.#order = null;
      if (type === "DELETED") rows.delete(uid);
      else {
        const row = { cells, metadata: shown(partial.metadata), at: Date.now() };
        rows.set(uid, withEqualParts(rows.get(uid), row));
      }
      this.#list = null;
    }
    if (this.isLoaded && this.revision) this.revision = object.metadata.resourceVersion;
  }
}

/** @type {(name: string, make: () => Table) => Table} */
const tables = shared();

/**
 * @param {Kind} kind @param {string} [namespace]
 * @param {string} [selector] of labels @param {string} [fields] a selector of fields
 */
export function table(kind, namespace = "", selector = "", fields = "") {
  const name = `${pathOf(kind, namespace)}?${selector}&${fields}`;
  return tables(name, () => new Table(kind, namespace, selector, fields));
}

/** One object, kept current by a watch. Its 64-bit integers are exact, because edits start from it. */
export class WatchedObject extends Source {
  /** @type {any} null while it does not exist */
  object = null;
  hasExisted = false;
  #mayWatch = true;

  /**
   * @param {Kind} kind @param {string} namespace @param {string} name
   * @param {boolean} isWhole false reads only the metadata
   */
  constructor(kind, namespace, name, isWhole) {
    super();
    this.isShared = false;
    this.accept = isWhole ? undefined : METADATA;
    this.kind = kind;
    this.namespace = namespace;
    this.name = name;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const options = { signal, accept: this.accept };
    try {
      // The audit log has this request with the name of the object.
      this.#show(await callExactly(pathOf(this.kind, this.namespace, this.name), options));
    } catch (error) {
      if (!(error instanceof Failure && error.status === 404)) throw error;
      this.#show(null);
    }
    try {
      if (this.#mayWatch) await this.#watch(options);
      else await new Promise((done) => setTimeout(done, POLL_MS));
    } catch (error) {
      if (!(error instanceof Failure && error.status === 403)) throw error;
      this.#mayWatch = false;
    }
  }

  /** @param {{signal: AbortSignal, accept?: string}} options */
  async #watch(options) {
    // Not from the revision of the object, which is compacted unless it has just changed.
    const query = new URLSearchParams({
      watch: "1",
      fieldSelector: selectorOfName(this.name),
      allowWatchBookmarks: "true",
      ...FROM_NOW,
    });
    let found = null;
    const path = `${pathOf(this.kind, this.namespace)}?${query}`;
    for await (const batch of lines(path, options, parseExactJson)) {
      for (const { type, object } of batch) {
        if (type === "ERROR") return;
        if (type !== "BOOKMARK") found = type === "DELETED" ? null : object;
        this.#show(found);
      }
    }
  }

  /** @param {any} object */
  #show(object) {
    this.object = object;
    this.hasExisted ||= object !== null;
    this.isLoaded = true;
    this.failure = null;
    this.changed();
  }
}

/** Return the field selector for a name. Those of roles can have its punctuation. @param {string} name */
export function selectorOfName(name) {
  return `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}`;
}
