// The events about one object, newest first.

import { call } from "../core/api.js";
import { html, useMemo } from "../core/html.js";
import { EVENTS, pathOf } from "../core/kubernetes.js";
import { lines } from "../core/lines.js";
import { Source, useSource } from "../core/source.js";
import { State, Waiting } from "../show/basics.js";
import { Age } from "../show/time.js";

class EventsOf extends Source {
  /** @type {any[]} */
  items = [];

  /** @param {any} object */
  constructor(object) {
    super();
    this.isShared = false;
    this.metadata = object.metadata;
  }

  /** @param {AbortSignal} signal */
  async follow(signal) {
    const fieldSelector = `involvedObject.uid=${this.metadata.uid}`;
    const path = pathOf(EVENTS, this.metadata.namespace ?? "default");
    const response = await call(`${path}?${new URLSearchParams({ fieldSelector })}`, { signal });
    const byName = new Map(response.items.map((event) => [event.metadata.name, event]));
    const show = () => {
      this.items = [...byName.values()].sort((a, b) => (timeOf(a) < timeOf(b) ? 1 : -1));
      this.isLoaded = true;
      this.failure = null;
      this.changed();
    };
    show();
    const query = new URLSearchParams({
      watch: "1",
      fieldSelector,
      resourceVersion: response.metadata.resourceVersion,
    });
    for await (const batch of lines(`${path}?${query}`, { signal })) {
      for (const { type, object } of batch) {
        if (type === "ERROR") return;
        if (type === "DELETED") byName.delete(object.metadata.name);
        else if (type !== "BOOKMARK") byName.set(object.metadata.name, object);
      }
      show();
    }
  }
}

/** @param {any} event */
function timeOf(event) {
  return (
    event.lastTimestamp ??
    event.series?.lastObservedTime ??
    event.eventTime ??
    event.metadata.creationTimestamp
  );
}

/** @param {{object: any}} props */
export function Events({ object }) {
  const source = useSource(useMemo(() => new EventsOf(object), [object.metadata.uid]));
  return html`<${Waiting} source=${source}>
    ${!source.items.length && html`<p class="soft">There are no events of the last hour.</p>`}
    <ul class="list events">${source.items.map(
      (event) => html`
      <li key=${event.metadata.uid}><span class="soft"><${Age} of=${timeOf(event)} /></span>
        <${State} tone=${event.type === "Warning" ? "bad" : "plain"}>${event.reason}<//>
        <span>${event.message}</span>
        ${event.count > 1 && html`<span class="soft">${event.count} times</span>`}</li>`,
    )}</ul>
  <//>`;
}
