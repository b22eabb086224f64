// The log of a pod's container. It moves on to the next run when the container restarts.
import { html, useState } from "../core/html.js";
import { PODS, pathOf } from "../core/kubernetes.js";
import { LINES_MAX } from "../core/logs.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { useContainerPicker } from "../show/container_picker.js";
import { Log } from "../show/log.js";

/** @param {{pod: any}} props */
export function PodLog({ pod }) {
  const mayRead = useAllowed(accessTo("get", PODS, pod, "log"));
  if (mayRead === false) return html`<p class="soft">You may not read the log of this pod.</p>`;
  if (!pod.spec.nodeName)
    return html`<p class="soft">The pod has no log yet: it waits for a node.</p>`;
  return mayRead && html`<${ContainerLog} pod=${pod} />`;
}

/** @param {{pod: any}} props */
function ContainerLog({ pod }) {
  const { initContainers = [], containers } = pod.spec;
  const choices = [...containers, ...initContainers];
  const { container, picker } = useContainerPicker(pod, choices, blockingInitContainer(pod));
  const [wantsPrevious, setWantsPrevious] = useState(false);
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  const status = [...containerStatuses, ...initContainerStatuses].find(
    ({ name }) => name === container,
  );
  const restarts = status?.restartCount ?? 0;
  const isPrevious = wantsPrevious && restarts > 0;
  const query = new URLSearchParams({ container, ...(isPrevious && { previous: "true" }) });
  const whole = `${pathOf(PODS, pod.metadata.namespace, pod.metadata.name)}/log?${query}`;
  const path = `${whole}&tailLines=${LINES_MAX}${isPrevious ? "" : "&follow=true"}`;
  // The count rises only when the next run starts, so the lines of a crash stay during the back-off.
  const run = isPrevious ? "previous" : hasLog(status) && restarts;
  return html`
    <div class="filters">
      ${picker}
      ${
        restarts > 0 &&
        html`<label><input type="checkbox" checked=${isPrevious}
            onChange=${() => setWantsPrevious(!isPrevious)} /> before its restart</label>
          <span class="soft">${restarts} ${restarts === 1 ? "restart" : "restarts"}</span>`
      }
    </div>
    <${Log} key=${`${run} ${path}`} path=${path} name=${container}
      whole=${{ path: whole, file: `${pod.metadata.name}-${container}.log` }} />`;
}

/** Until its first start, a container has no log. @param {any} [status] */
function hasLog(status) {
  return Boolean(status && (!status.state?.waiting || status.lastState?.terminated));
}

/** Return the name of the init container that the others wait for, if any. @param {any} pod */
function blockingInitContainer(pod) {
  const { initContainerStatuses, containerStatuses } = pod.status ?? {};
  if (containerStatuses?.some(hasLog)) return undefined;
  // They start in their order, so it is the last one that has started.
  const last = initContainerStatuses?.findLast(hasLog);
  return last?.state?.terminated?.exitCode === 0 ? undefined : last?.name;
}
