// Who the user is, and where its roles apply. A member of a team may not list anything cluster-wide,
// so lists ask only for these scopes. The server still authorizes each request.
import { call } from "./api.js";
import { token } from "./session.js";
import { Source, shared } from "./source.js";

export const ALL = "*";
export const OWNER = "system:owner";
const OWN_GROUP = "decube";
/** Nothing in these groups is an object that a user stores. */
const WITHOUT_OBJECTS = [OWN_GROUP, "authentication.k8s.io", "authorization.k8s.io"];
const CACHED_MS = 30_000;

/** @typedef {{verbs?: string[], apiGroups?: string[], resources?: string[], resourceNames?: string[]}} Rule */
/** @typedef {{namespace: string, name?: string}} Scope "" is global, and `ALL` everything */

class Grants {
  /**
   * @param {{user: string, is_on?: boolean, teams?: string[]}} identity
   * @param {{rules: Rule[], namespaces?: Record<string, Rule[]>}} response
   */
  constructor({ user, is_on: isOn = true, teams = [] }, { rules, namespaces = {} }) {
    this.user = user;
    this.defaultNamespace = teams.length === 1 ? teams[0] : "default";
    /** While access control is off, jobs are only for the owner, whatever the roles say. */
    this.isAdmittedToJobs = isOn || user === OWNER;
    this.rules = rules;
    this.namespaces = new Map(Object.entries(namespaces));
  }

  /** Whether the user may read any job or run. */
  get seesJobs() {
    return this.mayRead("jobs", true) || this.mayRead("runs", true);
  }

  /** Whether the user may create any object of Kubernetes' API, anywhere. */
  get createsObjects() {
    const creates = (/** @type {Rule} */ { verbs = [], apiGroups = [], resources = [] }) =>
      (verbs.includes("create") || verbs.includes(ALL)) &&
      apiGroups.some((group) => !WITHOUT_OBJECTS.includes(group)) &&
      resources.some((resource) => !resource.includes("/"));
    return [this.rules, ...this.namespaces.values()].flat().some(creates);
  }

  get listsNodes() {
    return this.rules.some((rule) => applies(rule, "list", "nodes", ""));
  }

  /** Return whether any rule lets the user read a resource. @param {string} resource @param {boolean} isNamespaced */
  mayRead(resource, isNamespaced) {
    const rules = [this.rules, ...(isNamespaced ? this.namespaces.values() : [])].flat();
    return rules.some((rule) => applies(rule, "list", resource) || applies(rule, "get", resource));
  }

  /**
   * Return the namespaces in which a resource can be listed, or none if it can in the whole cluster.
   * @param {{group: string, resource: string}} kind
   */
  namespacesToList({ group, resource }) {
    const allows = (rule) => applies(rule, "list", resource, group) && !rule.resourceNames?.length;
    if (this.rules.some(allows)) return [];
    return [...this.namespaces].filter(([, rules]) => rules.some(allows)).map(([name]) => name);
  }

  /**
   * Return the scopes in which one of DeCube's own resources can be read.
   * @param {string} resource
   * @param {string} namespace only this one, or `ALL`
   * @returns {Scope[]}
   */
  scopesOf(resource, namespace = ALL) {
    // A rule for runs names their jobs. Other named objects are read one by one.
    const verbForNames = resource === "runs" ? "list" : "get";
    /** @param {string} within @returns {Scope[]} */
    const scopesIn = (within) => {
      const rules = [...this.rules, ...(this.namespaces.get(within) ?? [])];
      const applying = (verb) => rules.filter((rule) => applies(rule, verb, resource));
      if (applying("list").some((rule) => !rule.resourceNames)) return [{ namespace: within }];
      const names = new Set(applying(verbForNames).flatMap((rule) => rule.resourceNames ?? []));
      return [...names].map((name) => ({ namespace: within, name }));
    };
    if (namespace !== ALL) return scopesIn(namespace);
    if (scopesIn("").some(({ name }) => !name)) return [{ namespace: ALL }];
    return ["", ...this.namespaces.keys()].flatMap(scopesIn);
  }
}

/** @param {Rule} rule @param {string} verb @param {string} resource */
function applies(
  { verbs = [], apiGroups = [], resources = [] },
  verb,
  resource,
  group = OWN_GROUP,
) {
  const has = (values, value) => values.includes(value) || values.includes(ALL);
  return has(verbs, verb) && has(apiGroups, group) && has(resources, resource);
}

/** Without a session, or without the right to ask, the response to each request decides. */
const UNKNOWN = { rules: [{ verbs: [ALL], apiGroups: [ALL], resources: [ALL] }] };
const NOBODY = { user: "" };

/** @type {{loading: Promise<Grants>, expiresMs: number} | null} */
let cached = null;
/** Sources restart at a sign-in before a listener of this module could clear the cache. */
let cachedToken = "";

/** Return the grants, which can be half a minute old. Throws `Failure`. */
export function readGrants() {
  if (!cached || cachedToken !== token() || performance.now() >= cached.expiresMs) {
    cachedToken = token();
    cached = { loading: requestGrants(), expiresMs: performance.now() + CACHED_MS };
  }
  return cached.loading;
}

async function requestGrants() {
  if (!token()) return new Grants(NOBODY, UNKNOWN);
  try {
    const paths = ["api/v1/access/user", "api/v1/access/rules?by_namespace=true"];
    const [identity, rules] = await Promise.all(paths.map((path) => call(path)));
    return new Grants(identity, rules);
  } catch (error) {
    if (/** @type {any} */ (error).status === 403) return new Grants(NOBODY, UNKNOWN);
    cached = null;
    throw error;
  }
}

class CurrentGrants extends Source {
  /** @type {Grants | null} */
  value = null;
  #isSignedIn = false;

  async follow() {
    // What held before a sign-in says nothing about the user.
    if (token() && !this.#isSignedIn) this.value = null;
    this.#isSignedIn = Boolean(token());
    this.value = await readGrants();
    this.changed();
    await new Promise((done) => setTimeout(done, CACHED_MS));
  }
}

/** @type {(name: string, make: () => CurrentGrants) => CurrentGrants} */
const sources = shared();

/** The grants as a source, for views. */
export function grants() {
  return sources("", () => new CurrentGrants());
}
