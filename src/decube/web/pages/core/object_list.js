// Whole objects of one kind, kept current by a watch.
import { call } from "./api.js";
import { useMemo } from "./html.js";
import { pathOf } from "./kubernetes.js";
import { lines } from "./lines.js";
import { Source, useSource } from "./source.js";

/** @typedef {{labelSelector?: string, fieldSelector?: string}} Selectors */

class ObjectList extends Source {
  /** @type {any[]} */
  items = [];

  /** @param {string} path with a query */
  constructor(path) {
    super();
    this.isShared = false;
    this.path = path;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const { items, metadata } = await call(this.path, { signal });
    const byUid = new Map(items.map((item) => [item.metadata.uid, item]));
    const show = () => {
      this.items = [...byUid.values()];
      this.isLoaded = true;
      this.failure = null;
      this.changed();
    };
    show();
    const watch = `${this.path}&watch=1&resourceVersion=${metadata.resourceVersion}`;
    for await (const batch of lines(watch, { signal })) {
      for (const { type, object } of batch) {
        if (type === "ERROR") return;
        if (type === "DELETED") byUid.delete(object.metadata.uid);
        else if (type !== "BOOKMARK") byUid.set(object.metadata.uid, object);
      }
      show();
    }
  }
}

/** @param {import("./kubernetes.js").Kind} kind @param {string} namespace @param {Selectors} selectors */
export function useObjects(kind, namespace, selectors) {
  const path = `${pathOf(kind, namespace)}?${new URLSearchParams(selectors)}`;
  return useSource(useMemo(() => new ObjectList(path), [path]));
}

/** Return a label selector as text. @param {any} selector with `matchLabels` and `matchExpressions` */
export function selectorText({ matchLabels = {}, matchExpressions = [] } = {}) {
  const term = ({ key, operator, values }) =>
    ({ Exists: key, DoesNotExist: `!${key}` })[operator] ??
    `${key} ${operator.toLowerCase()} (${values})`;
  const equalities = Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`);
  return [...equalities, ...matchExpressions.map(term)].join();
}
