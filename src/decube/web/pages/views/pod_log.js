// The log of a pod's container.
import { html, useState } from "../core/html.js";
import { PODS, pathOf } from "../core/kubernetes.js";
import { useContainerPicker } from "../show/container_picker.js";
import { Log } from "../show/log.js";

/** @param {{pod: any}} props */
export function PodLog({ pod }) {
  const { initContainers = [], containers } = pod.spec;
  const { container, picker } = useContainerPicker(pod, [...containers, ...initContainers]);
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
      ${picker}
      <label><input type="checkbox" checked=${isPrevious}
        onChange=${() => setIsPrevious(!isPrevious)} /> before its restart</label>
    </div>
    <${Log} key=${`${hasStarted} ${path}`} path=${path} name=${container} />`;
}
