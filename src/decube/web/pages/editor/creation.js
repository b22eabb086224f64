// Creates the objects of a text in their order, like `kubectl create -f`.
import { call, callExactly, Failure } from "../core/api.js";
import { kinds } from "../core/kinds.js";
import { METADATA, pathOf } from "../core/kubernetes.js";
import { toObject } from "../core/router.js";
import { withWriteOptions } from "../core/writes.js";
import { objectText } from "../core/yaml.js";
import { parseDocuments, Rejection } from "./documents.js";

const OBJECTS_MAX = 200;
const API_VERSION = /^(?:([a-z0-9][a-z0-9.-]*)\/)?([a-z0-9]+)$/;
/** A new CustomResourceDefinition is served after a moment. */
const DISCOVERY_ATTEMPTS_MAX = 20;
const DISCOVERY_RETRY_MS = 250;

/**
 * @typedef {object} Item
 * @property {import("./documents.js").YamlDocument} document
 * @property {string} label its kind and name
 * @property {string} [preview] the result of its dry run; none if it needs an earlier object
 * @property {string} [href] its page, once it is created
 * @property {Receipt} [receipt] likewise
 * @property {import("./documents.js").LineError[]} [errors]
 */

/**
 * An object that an earlier attempt has created.
 * @typedef {{source: string, path: string, uid: string, href: string, label: string}} Receipt
 */

/**
 * Check all objects with a server-side dry run, except those with a receipt. Throws `Rejection`.
 * @param {string} text @param {string} namespace for objects that name none
 * @param {Receipt[]} receipts
 */
export async function review(text, namespace, receipts) {
  const documents = parseDocuments(text).flatMap((document) => document.flatten());
  if (!documents.length || documents.length > OBJECTS_MAX) {
    throw new Rejection([{ message: `the text must have 1 to ${OBJECTS_MAX} objects` }]);
  }
  /** @type {Item[]} */
  const items = [];
  for (const document of documents) {
    const item = { document, label: labelOf(document.object) };
    const source = sourceOf(document.object, namespace);
    const isUnused = (receipt) => !items.some((earlier) => earlier.receipt === receipt);
    const receipt = receipts.find(
      (candidate) => candidate.source === source && isUnused(candidate),
    );
    if (receipt && (await stillExists(receipt))) {
      items.push({ document, label: receipt.label, href: receipt.href, receipt });
      continue;
    }
    try {
      const { stored } = await post(document.object, namespace, true);
      items.push({ ...item, label: labelOf(stored), preview: objectText(stored) });
    } catch (error) {
      const failure = /** @type {any} */ (error);
      const isPostponed = items.some((earlier) => needs(document.object, earlier, failure));
      items.push(isPostponed ? item : { ...item, errors: errorsOf(document, error) });
    }
  }
  const errors = items.flatMap((item) => item.errors ?? []);
  if (errors.length) throw new Rejection(errors);
  return items;
}

/**
 * Create the items that do not exist yet, and record the results in them. A failure does not stop
 * the others.
 * @param {Item[]} items @param {string} namespace @param {() => void} report
 */
export async function create(items, namespace, report) {
  for (const item of items.filter(({ href }) => !href)) {
    try {
      const { kind, stored } = await post(item.document.object, namespace, false);
      // Its page needs its kind, which can be new. After a failure, the periodic read finds it.
      if (!kinds.find(kind.resource, kind.group)) await kinds.read().catch(() => {});
      const href = toObject(kind, stored.metadata);
      const { namespace: own, name, uid } = stored.metadata;
      const [source, label] = [sourceOf(item.document.object, namespace), labelOf(stored)];
      const receipt = { source, path: pathOf(kind, own, name), uid, href, label };
      Object.assign(item, { href, label, receipt, errors: [] });
    } catch (error) {
      item.errors = errorsOf(item.document, error);
    }
    report();
  }
}

function sourceOf(object, namespace) {
  return JSON.stringify([object, object.metadata?.namespace || namespace]);
}

/** @param {Receipt} receipt */
function stillExists({ path, uid }) {
  return call(path, { accept: METADATA }).then(
    ({ metadata }) => metadata.uid === uid,
    (failure) => failure.status !== 404,
  );
}

function labelOf({ kind, metadata }) {
  const name = metadata?.name ?? metadata?.generateName;
  return `${kind} ${metadata?.namespace ? `${metadata.namespace}/` : ""}${name}`;
}

function errorsOf(document, failure) {
  return document.errorsOf(failure).map((error) => ({ line: document.lineOf(), ...error }));
}

/** Whether a dry run failed only because an earlier object does not exist yet. */
function needs({ kind }, { document: { object: earlier } }, failure) {
  if (earlier.kind === "CustomResourceDefinition") {
    return failure.status === undefined && earlier.spec?.names?.kind === kind;
  }
  return failure instanceof Failure && failure.isMissing(earlier.metadata?.name);
}

async function post(object, namespace, isDryRun) {
  const kind = await discover(object, isDryRun ? 1 : DISCOVERY_ATTEMPTS_MAX);
  const path = pathOf(kind, kind.isNamespaced ? object.metadata?.namespace || namespace : "");
  const options = { method: "POST", body: object };
  return { kind, stored: await callExactly(withWriteOptions(path, isDryRun), options) };
}

/** Return the resource of an object, in the version that it names. */
async function discover({ apiVersion, kind }, attempts) {
  const [, group = "", version] = API_VERSION.exec(apiVersion ?? "") ?? [];
  if (!version || !kind) throw new Error("an object needs a kind, and an apiVersion like apps/v1");
  for (let attempt = 1; ; attempt += 1) {
    const { resources } = await call(`kubernetes/${group ? "apis" : "api"}/${apiVersion}`).catch(
      (failure) => (failure.status === 404 ? { resources: [] } : Promise.reject(failure)),
    );
    const found = resources.find((entry) => entry.kind === kind && !entry.name.includes("/"));
    if (found) return { group, version, resource: found.name, isNamespaced: found.namespaced };
    if (attempt === attempts) throw new Error(`the server has no kind ${kind} in ${apiVersion}`);
    await new Promise((done) => setTimeout(done, DISCOVERY_RETRY_MS));
  }
}
