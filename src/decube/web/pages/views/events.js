// The events about one object, newest first.

import { html } from "../core/html.js";
import { EVENTS } from "../core/kubernetes.js";
import { useObjects } from "../core/object_list.js";
import { State, Waiting } from "../show/basics.js";
import { visible } from "../show/text.js";
import { Age } from "../show/time.js";

/** @param {any} event */
function timeOf(event) {
  return (
    event.series?.lastObservedTime ??
    event.lastTimestamp ??
    event.firstTimestamp ??
    event.eventTime ??
    event.metadata.creationTimestamp
  );
}

/** @param {any} event */
function countOf(event) {
  return event.series?.count || event.count;
}

/** @param {{object: any}} props */
export function Events({ object }) {
  const { namespace = "default", uid } = object.metadata;
  const source = useObjects(EVENTS, namespace, { fieldSelector: `involvedObject.uid=${uid}` });
  const events = source.items.toSorted((a, b) => (timeOf(a) < timeOf(b) ? 1 : -1));
  return html`<${Waiting} source=${source}>
    ${!source.items.length && html`<p class="soft">There are no events of the last hour.</p>`}
    <ul class="list events">${events.map(
      (event) => html`
      <li key=${event.metadata.uid}><span class="soft"><${Age} of=${timeOf(event)} /></span>
        <${State} tone=${event.type === "Warning" ? "bad" : "plain"}>${event.reason}<//>
        <span>${visible(event.message ?? "")}</span>
        ${countOf(event) > 1 && html`<span class="soft">${countOf(event)} times</span>`}</li>`,
    )}</ul>
  <//>`;
}
