// The name of a team's job or schedule is NAMESPACE/NAME. A global one has no namespace.

/** @param {string} name */
export function namespaceOf(name) {
  return name.slice(0, Math.max(0, name.indexOf("/")));
}

/** @param {string} name */
export function shortName(name) {
  return name.slice(name.indexOf("/") + 1);
}

/** Return the full name of a job that a workflow names. @param {string} name @param {string} workflow */
export function beside(name, workflow) {
  return [namespaceOf(workflow), shortName(name)].filter(Boolean).join("/");
}

/** Return a path of the API with the namespace of a job or schedule. @param {string} path @param {string} name */
export function inNamespaceOf(path, name, query = {}) {
  const namespace = namespaceOf(name);
  const all = String(new URLSearchParams(namespace ? { ...query, namespace } : query));
  return all ? `${path}?${all}` : path;
}

/** Return the path of a job or schedule in the API. @param {string} resource @param {string} name */
export function pathOfNamed(resource, name, suffix = "", query = {}) {
  const path = `api/v1/${resource}/${encodeURIComponent(shortName(name))}${suffix}`;
  return inNamespaceOf(path, name, query);
}
