// Saves an edit. It is merged into the latest version of the object, so that changes of other
// fields, such as the status, are neither lost nor in the way.
import { callExactly } from "../core/api.js";
import { pathOfObject, withWriteOptions } from "../core/writes.js";
import { objectText } from "../core/yaml.js";
import { parseDocuments, Rejection } from "./documents.js";

const ATTEMPTS_MAX = 5;

/**
 * @typedef {object} Review
 * @property {string} before the latest version
 * @property {string} after what the server would store
 * @property {any} object what the update sends
 * @property {string[]} conflicts the edited fields that someone else has changed too
 * @property {string} overwritten their values, to recognize a conflict that the user has not seen
 */

export class Update {
  /**
   * Throws `Rejection`.
   * @param {import("../core/kubernetes.js").Kind} kind
   * @param {{original: string, text: string}} draft the YAML before and after the edit
   */
  constructor(kind, { original, text }) {
    const documents = parseDocuments(text);
    if (documents.length !== 1 || !isMapping(documents[0].object.metadata)) {
      throw new Rejection([{ message: "the text must be one object with its metadata" }]);
    }
    this.document = documents[0];
    this.base = parseDocuments(original)[0].object;
    this.path = pathOfObject(kind, this.base);
  }

  /** Return the result of a server-side dry run. Throws `Rejection`. @returns {Promise<Review>} */
  async review() {
    return /** @type {Review} */ (await this.#send(null));
  }

  /** Save. With new conflicts, it returns a new review instead. @param {Review} accepted */
  save(accepted) {
    return this.#send(accepted);
  }

  /** @param {Review | null} accepted @returns {Promise<Review | null>} */
  async #send(accepted) {
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await this.#sendOnce(accepted);
      } catch (error) {
        const failure = /** @type {any} */ (error);
        if (failure.status === 409 && attempt < ATTEMPTS_MAX) continue;
        throw new Rejection(this.document.errorsOf(failure));
      }
    }
  }

  /** @param {Review | null} accepted */
  async #sendOnce(accepted) {
    const latest = await callExactly(this.path);
    const { uid, resourceVersion, generation } = latest.metadata;
    if (uid !== this.base.metadata.uid) {
      throw new Error("the object was deleted, and a new one has its name");
    }
    const [base, mine] = [this.base, this.document.object].map((object) => ({
      ...object,
      metadata: { ...object.metadata, resourceVersion, generation },
    }));
    // The server ignores a status here, or keeps it as any other field.
    mine.status ??= base.status;
    const conflicts = new Map();
    const body = merge(base, mine, latest, "", conflicts);
    const overwritten = JSON.stringify([...conflicts]);
    const isDryRun = !accepted || (conflicts.size > 0 && overwritten !== accepted.overwritten);
    const result = await callExactly(withWriteOptions(this.path, isDryRun), {
      method: "PUT",
      body,
    });
    if (!isDryRun) return null;
    const after = { ...result, metadata: { ...result.metadata, resourceVersion, generation } };
    const texts = { before: objectText(latest), after: objectText(after) };
    return { ...texts, object: body, conflicts: [...conflicts.keys()], overwritten };
  }
}

/**
 * A three-way merge. Where both sides changed a field, mine wins and `conflicts` gets theirs.
 * @param {string} path @param {Map<string, unknown>} conflicts
 */
function merge(base, mine, theirs, path, conflicts) {
  if (isEqual(base, mine)) return theirs;
  if (isEqual(base, theirs) || isEqual(mine, theirs)) return mine;
  const sides = [base ?? {}, mine, theirs];
  if (sides.every(isMapping)) {
    const keys = new Set([...Object.keys(theirs), ...Object.keys(mine)]);
    const merged = [...keys].map((key) => {
      const [a, b, c] = sides.map((side) => (Object.hasOwn(side, key) ? side[key] : undefined));
      return [key, merge(a, b, c, path ? `${path}.${key}` : key, conflicts)];
    });
    return Object.fromEntries(merged);
  }
  if (haveSameNames(sides)) {
    return mine.map((item, at) => merge(base[at], item, theirs[at], `${path}[${at}]`, conflicts));
  }
  conflicts.set(path, theirs);
  return mine;
}

/** Whether lists, such as those of containers, have the same unique names in the same order. */
function haveSameNames(lists) {
  if (!lists.every((list) => Array.isArray(list) && list.every((item) => item?.name))) return false;
  const [first, ...others] = lists.map((list) => list.map(({ name }) => name));
  return new Set(first).size === first.length && others.every((names) => isEqual(names, first));
}

function isMapping(value) {
  return !!value && typeof value === "object" && Object.getPrototypeOf(value) === Object.prototype;
}

function isEqual(a, b) {
  if (a === b) return true;
  if (!a || !b || typeof a !== "object" || typeof b !== "object") return false;
  const keys = Object.keys(a);
  return (
    Array.isArray(a) === Array.isArray(b) &&
    keys.length === Object.keys(b).length &&
    keys.every((key) => isEqual(a[key], b[key]))
  );
}
