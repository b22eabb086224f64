// Who the user is, and where its roles apply. A member of a team may not list anything cluster-wide,
// so lists ask only for these scopes. The server still authorizes each request.
import { call } from "./api.js";
import { token } from "./session.js";
import { Source, shared } from "./source.js";

export const ALL = "*";
export const ADMINISTRATORS = "system:masters";
const OWN_GROUP = "decube";
const CACHED_MS = 30_000;

/** @typedef {{verbs?: string[], apiGroups?: string[], resources?: string[], resourceNames?: string[]}} Rule */
/** @typedef {{namespace: string, name?: string}} Scope "" is global, and `ALL` everything */

class Grants {
  /**
   * @param {{user: string, groups: string[]}} identity
   * @param {{rules: Rule[], namespaces?: Record<string, Rule[]>}} response
   */
  constructor({ user, groups }, { rules, namespaces = {} }) {
    this.user = user;
    this.groups = groups;
    this.rules = rules;
    this.namespaces = new Map(Object.entries(namespaces));
  }

  /** Whether the user may read any job or run. */
  get seesJobs() {
    return this.mayRead("jobs", true) || this.mayRead("runs", true);
  }

  /** @param {string[]} groups */
  isInAny(groups) {
    return groups.some((group) => this.groups.includes(group));
  }

  /** Return whether any rule lets the user read a resource. @param {string} resource @param {boolean} isNamespaced */
  mayRead(resource, isNamespaced) {
    const rules = [this.rules, ...(isNamespaced ? this.namespaces.values() : [])].flat();
    return rules.some((rule) => applies(rule, "list", resource) || applies(rule, "get", resource));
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
function applies({ verbs = [], apiGroups = [], resources = [] }, verb, resource) {
  const has = (values, value) => values.includes(value) || values.includes(ALL);
  return has(verbs, verb) && has(apiGroups, OWN_GROUP) && has(resources, resource);
}

/** Without a session, or without the right to ask, the response to each request decides. */
const UNKNOWN = { rules: [{ verbs: [ALL], apiGroups: [ALL], resources: [ALL] }] };
const NOBODY = { user: "", groups: [] };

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
    // A server of an earlier release rejects the parameter.
    if ([400, 403].includes(/** @type {any} */ (error).status)) return new Grants(NOBODY, UNKNOWN);
    cached = null;
    throw error;
  }
}

class CurrentGrants extends Source {
  /** @type {Grants | null} */
  value = null;

  async follow() {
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
