// What the user may do, by access reviews. Views use it to hide actions; the server still
// authorizes each request.
import { call } from "./api.js";
import { useEffect, useState } from "./html.js";
import { onSession, token } from "./session.js";

const REVIEWS = "kubernetes/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const OWN_GROUP = "decube";
const CACHED_MS = 30_000;
const CACHED_MAX = 200;
const RETRY_MS = 5_000;

/**
 * The `resourceAttributes` of a review. Without a namespace, it asks for all namespaces.
 * @typedef {object} Access
 * @property {string} verb
 * @property {string} group
 * @property {string} resource
 * @property {string} [subresource]
 * @property {string} [namespace]
 * @property {string} [name]
 */

/** @type {Map<string, {isAllowed: Promise<boolean>, expiresMs: number}>} */
const cache = new Map();
onSession(() => cache.clear());

/**
 * Return the access that a verb on an object needs.
 * @param {string} verb @param {{group: string, resource: string}} kind
 * @param {{metadata: {namespace?: string, name?: string}}} object
 * @param {string} [subresource]
 * @returns {Access}
 */
export function accessTo(verb, { group, resource }, { metadata }, subresource) {
  return { verb, group, resource, subresource, namespace: metadata.namespace, name: metadata.name };
}

/**
 * Return whether the user has all of these accesses; undefined until that is known.
 * @param {Access[]} accesses
 */
export function useAllowed(...accesses) {
  const key = JSON.stringify(accesses);
  const [result, setResult] = useState({ key: "", isAllowed: false });
  useEffect(() => {
    let isCurrent = true;
    let retry = 0;
    const check = async () => {
      try {
        const reviews = await Promise.all(accesses.map(review));
        if (isCurrent) setResult({ key, isAllowed: reviews.every(Boolean) });
      } catch {
        if (isCurrent) retry = setTimeout(check, RETRY_MS);
      }
    };
    void check();
    return () => {
      isCurrent = false;
      clearTimeout(retry);
    };
  }, [key]);
  return result.key === key ? result.isAllowed : undefined;
}

/**
 * Show actions on one of DeCube's own resources only with permission. Without a session, access
 * control is off and no role applies.
 * @param {{verb: string, resource: string, namespace?: string, name?: string, children?: any}} props
 */
export function IfAllowed({ verb, resource, namespace, name, children }) {
  const accesses = token() ? [{ verb, group: OWN_GROUP, resource, namespace, name }] : [];
  return useAllowed(...accesses) ? children : null;
}

/** @param {Access} access @returns {Promise<{allowed: boolean}>} */
async function requestReview(access) {
  const { verb, group, resource, namespace = "", name = "" } = access;
  // A server without the orchestrator has no Kubernetes API.
  if (group === OWN_GROUP) {
    const query = new URLSearchParams({ verb, api_group: group, resource, namespace, name });
    return await call(`api/v1/access/can-i?${query}`);
  }
  const body = {
    apiVersion: "authorization.k8s.io/v1",
    kind: "SelfSubjectAccessReview",
    spec: { resourceAttributes: access },
  };
  return (await call(REVIEWS, { method: "POST", body })).status;
}

/** @param {Access} access @returns {Promise<boolean>} */
function review(access) {
  const key = JSON.stringify(access);
  const cached = cache.get(key);
  if (cached && performance.now() < cached.expiresMs) return cached.isAllowed;
  const isAllowed = requestReview(access).then(
    ({ allowed }) => allowed === true,
    (failure) => {
      if (failure.status === 401 || failure.status === 403) return false;
      cache.delete(key);
      throw failure;
    },
  );
  if (cache.size >= CACHED_MAX) cache.clear();
  cache.set(key, { isAllowed, expiresMs: performance.now() + CACHED_MS });
  return isAllowed;
}
