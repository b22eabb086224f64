// The log of a pod's container.
import { html, useState } from "../core/html.js";
import { PODS, pathOf } from "../core/kubernetes.js";
import { Log } from "../show/log.js";

/** @param {{pod: any}} props */
export function PodLog({ pod }) {
  const { initContainers = [], containers } = pod.spec;
  const names = [...containers, ...initContainers].map((entry) => entry.name);
  const [container, setContainer] = useState(names[0]);
  const [isPrevious, setIsPrevious] = useState(false);
  const query = new URLSearchParams({
    container,
    tailLines: "2000",
    ...(isPrevious ? { previous: "true" } : { follow: "true" }),
  });
  const path = `${pathOf(PODS, pod.metadata.namespace, pod.metadata.name)}/log?${query}`;
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  // Until its first start, a container has no log. A restart must not replace the lines of a crash.
  const hasStarted = [...containerStatuses, ...initContainerStatuses].some(
    ({ name, state, lastState }) =>
      name === container && (!state?.waiting || lastState?.terminated),
  );
  if (!pod.spec.nodeName)
    return html`<p class="soft">The pod has no log yet: it waits for a node.</p>`;
  return html`
    <div class="filters">
      <label>Container
        <select value=${container} onChange=${(event) => setContainer(event.target.value)}>
        ${names.map((name) => html`<option key=${name}>${name}</option>`)}</select></label>
      <label><input type="checkbox" checked=${isPrevious}
        onChange=${() => setIsPrevious(!isPrevious)} /> before its restart</label>
    </div>
    <${Log} key=${`${hasStarted} ${path}`} path=${path} name=${container} />`;
}
