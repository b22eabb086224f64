// Writes to Kubernetes' API. All name the page as their field manager, and reject unknown fields.
import { call } from "./api.js";
import { pathOf } from "./kubernetes.js";

export const FIELD_MANAGER = "decube-web";
export const MERGE_PATCH = "application/merge-patch+json";
export const STRATEGIC_MERGE_PATCH = "application/strategic-merge-patch+json";
export const JSON_PATCH = "application/json-patch+json";

/** @typedef {Pick<import("./kubernetes.js").Kind, "group" | "version" | "resource">} Resource */

/** @param {Resource} kind @param {any} object @param {string} [subresource] */
export function pathOfObject(kind, { metadata }, subresource = "") {
  return pathOf(kind, metadata.namespace, metadata.name) + (subresource && `/${subresource}`);
}

/** Add the options of a write to its path. @param {string} path @param {boolean} [isDryRun] */
export function withWriteOptions(path, isDryRun = false) {
  const dryRun = isDryRun ? "&dryRun=All" : "";
  return `${path}?fieldManager=${FIELD_MANAGER}&fieldValidation=Strict${dryRun}`;
}

/**
 * Patch an object, but not a newer one with its name. Returns the result, and throws `Failure`.
 * @param {Resource} kind @param {any} object @param {any} patch a list for `JSON_PATCH`
 * @param {{type?: string, subresource?: string}} [options]
 */
export function patchObject(kind, object, patch, { type = MERGE_PATCH, subresource } = {}) {
  const { uid } = object.metadata;
  const guarded = Array.isArray(patch)
    ? [{ op: "test", path: "/metadata/uid", value: uid }, ...patch]
    : { ...patch, metadata: { ...patch.metadata, uid } };
  const path = withWriteOptions(pathOfObject(kind, object, subresource));
  return call(path, { method: "PATCH", type, body: guarded });
}
