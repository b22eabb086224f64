// Sets the replicas of any kind with a scale subresource, like `kubectl scale`.
import { call } from "../core/api.js";
import { html, useState } from "../core/html.js";
import { commonKind, pathOf } from "../core/kubernetes.js";
import { accessTo, useAllowed } from "../core/permissions.js";
import { toObject } from "../core/router.js";
import { patchObject, pathOfObject } from "../core/writes.js";
import { Problem } from "../show/basics.js";
import { Confirm, useLoaded } from "../show/dialog.js";
import { BoundClaims } from "./claims.js";
import { ScaleProgress } from "./progress.js";

const AUTOSCALERS = commonKind(
  "horizontalpodautoscalers",
  "HorizontalPodAutoscaler",
  "autoscaling",
  "v2",
);
const REPLICAS_MAX = 2 ** 31 - 1;

/** @param {import("./progress.js").DialogProps} props */
export function ScaleDialog({ kind, object, onClose, onStart }) {
  const { name, namespace, ownerReferences = [] } = object.metadata;
  const scale = useLoaded(() => call(pathOfObject(kind, object, "scale")));
  const current = scale.value ? (scale.value.spec.replicas ?? 0) : object.spec?.replicas;
  const [typed, setTyped] = useState(/** @type {string | null} */ (null));
  const replicas = typed ?? String(current ?? "");
  const mayList = useAllowed(accessTo("list", AUTOSCALERS, { metadata: { namespace } }));
  const owner = ownerReferences.find(({ controller }) => controller);
  const confirm = async () => {
    const patch = { spec: { replicas: Number(replicas) } };
    const written = await patchObject(kind, object, patch, { subresource: "scale" });
    onStart(
      (live) => html`<${ScaleProgress} key=${written.metadata.resourceVersion} kind=${kind}
        object=${live} written=${written} />`,
    );
  };
  const isZero = replicas !== "" && Number(replicas) === 0;
  const target = { group: kind.group, resource: kind.resource, namespace, name };
  const mayLoseClaims = kind.resource === "statefulsets" && /^\d+$/.test(replicas);
  return html`<${Confirm} title="Scale ${name}" action=${isZero ? "Scale to zero" : "Scale"}
      isDestructive=${isZero} onConfirm=${confirm} onClose=${onClose}>
    <p><label>Replicas <input type="number" required autofocus min="0" max=${REPLICAS_MAX}
      inputmode="numeric" value=${replicas} onFocus=${(event) => event.target.select()}
      onInput=${(event) => setTyped(event.target.value)} /></label>
      ${current !== undefined && html` <span class="soft">now ${current}</span>`}</p>
    ${isZero && html`<p class="note danger">All its pods will be deleted.</p>`}
    ${
      mayLoseClaims &&
      html`<${BoundClaims} key=${replicas} target=${{ ...target, replicas: Number(replicas) }} />`
    }
    ${mayList && html`<${AutoscalerWarning} kind=${kind} object=${object} />`}
    ${
      owner &&
      html`<p class="note warning">The ${owner.kind} ${owner.name} controls this object, and may
        ${" "}undo the change.</p>`
    }
    ${scale.failure && current === undefined && html`<${Problem} failure=${scale.failure} />`}
  <//>`;
}

/** @param {Pick<import("./progress.js").DialogProps, "kind" | "object">} props */
function AutoscalerWarning({ kind, object: { metadata } }) {
  const { value } = useLoaded(() => call(pathOf(AUTOSCALERS, metadata.namespace)));
  const autoscaler = value?.items.find(({ spec: { scaleTargetRef: target } }) => {
    const group = target.apiVersion?.split("/").at(-2) ?? "";
    return group === kind.group && target.kind === kind.kind && target.name === metadata.name;
  });
  if (!autoscaler) return null;
  const { name } = autoscaler.metadata;
  const { minReplicas = 1, maxReplicas } = autoscaler.spec;
  const href = toObject(AUTOSCALERS, autoscaler.metadata);
  return html`<p class="note warning" role="status">The autoscaler <a href=${href}>${name}</a> keeps
    ${" "}the replicas between ${minReplicas} and ${maxReplicas}, and will override any number but
    ${" "}zero. Edit its limits for a lasting change.</p>`;
}
