"""Finds the controller that serves an Ingress, and whether it works.

A team may read neither IngressClasses nor the controller's pods, but sees their effect with one
request to its site. So they are read without the user's permissions, and a finding names them only
to those who may read them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.access.permissions import Attributes, Permission
from decube.apiserver.diagnosis.abilities.permissions import is_allowed
from decube.apiserver.diagnosis.abilities.workloads import workload_of
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kube import kinds, pods
from decube.kube.addons.manifests import is_older_image
from decube.kube.metadata import annotations_of, labels_of, name_of, namespace_of
from decube.registry.strategies.networking import INGRESS_CLASS_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_TRAEFIK: Final = "traefik.io/ingress-controller"
_ADDON_LABEL: Final = ("decube.io/addon", "ingress")
_NAME_LABEL: Final = "app.kubernetes.io/name"
_INSTANCE_LABEL: Final = "app.kubernetes.io/instance"
_POD_NAMES: Final = {_TRAEFIK: "traefik", "k8s.io/ingress-nginx": "ingress-nginx"}
_DEFAULT_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"
_LIST_INGRESSES: Final = Attributes(Permission("list", "ingresses", "networking.k8s.io"))
_ENABLE_STEP: Final = "run `decube addons enable ingress`, which needs an administrator"


class IngressController(NamedTuple):
    """The controller of a class. `pod` is None if none is known: it may run outside the cluster."""

    name: str
    pod: api.Pod | None = None
    is_traefik: bool = False
    is_addon: bool = False

    @property
    def follows_external_names(self) -> bool:
        """Whether a Service of the type ExternalName can be a backend."""
        option = "allowexternalnameservices"
        return not self.is_traefik or self.pod is None or option in str(self.pod["spec"]).lower()

    def may_prefer_wildcard(self, host: str) -> bool:
        """Return whether a rule for a wildcard can outrank one for this host.

        Traefik prefers the longer rule, and that of a wildcard was a long pattern before 3.7.
        """
        if not self.is_traefik or not host:
            return False
        image = self.pod["spec"]["containers"][0].get("image", "") if self.pod else ""
        is_recent = is_older_image("traefik:v3.6", image, in_any_registry=True)
        return not is_recent or len(host.partition(".")[0]) == 1


def find_controller(view: UserScopedLister, ingress: api.Ingress) -> IngressController | None:
    """Return the controller of an Ingress, or None if it has none."""
    classes = view.memoize(_classes_by_name)
    if not view.unscoped.may_read(kinds.INGRESS_CLASSES, "", ""):
        return IngressController("")
    if name := ingress["spec"].get("ingressClassName"):
        return view.memoize(_controller_of_class, name) if name in classes else None
    name = annotations_of(ingress).get(INGRESS_CLASS_ANNOTATION) or view.memoize(_fallback_class)
    if name in classes:
        return view.memoize(_controller_of_class, name)
    # A controller can work without a class. The address shows that one has taken the Ingress.
    has_address = ingress.get("status", {}).get("loadBalancer", {}).get("ingress")
    return IngressController(name) if has_address else None


def diagnose_controller(view: UserScopedLister, ingress: api.Ingress) -> Finding | None:
    """Return a finding if no controller serves an Ingress."""
    subject = DiagnosedObjectRef.from_object(kinds.INGRESSES, ingress)
    if (controller := find_controller(view, ingress)) is None:
        return _describe_missing_class(view, subject, ingress)
    if not (fault := view.memoize(_describe_fault, controller.name)):
        return None
    message = f"is not served: its ingress controller {fault}"
    finding = Finding(subject, "ControllerUnavailable", message, _ENABLE_STEP)
    if controller.pod is None:
        return finding
    workload = workload_of(controller.pod)
    if view.may_read(*workload):
        step = _ENABLE_STEP if pods.is_ready(controller.pod) else f"run `decube why {workload}`"
        return Finding(subject, finding.reason, message, step)
    stopped = "you may not read the ingress controller"
    return Finding(subject, finding.reason, message, "tell an administrator", stopped=stopped)


def list_controller_workloads(view: UserScopedLister) -> Iterator[DiagnosedObjectRef]:
    """Yield the workloads that are known to be ingress controllers."""
    for name in view.memoize(_classes_by_name):
        if pod := view.memoize(_controller_of_class, name).pod:
            yield workload_of(pod)


def _describe_missing_class(
    view: UserScopedLister, subject: DiagnosedObjectRef, ingress: api.Ingress
) -> Finding:
    has_classes = bool(view.memoize(_classes_by_name))
    step = "use one of `decube get ingressclasses`" if has_classes else _ENABLE_STEP
    name = ingress["spec"].get("ingressClassName")
    if name := name or annotations_of(ingress).get(INGRESS_CLASS_ANNOTATION):
        missing = DiagnosedObjectRef(kinds.INGRESS_CLASSES, "", name)
        if not view.may_read(*missing):
            message = f"has no controller: none serves its class {name}"
            step = "remove the class to get the default one, or ask an administrator"
            return Finding(subject, "IngressClassNotFound", message, step, "warning")
        cause = view.diagnose_missing_object(missing, step)
        return Finding(subject, cause.reason, "has no controller", "", "warning", cause=cause)
    if has_classes:
        message = "has no controller: it names no IngressClass, and none is the default"
        step = f"set `ingressClassName`; {step}"
    else:
        message = "has no controller: the cluster has no IngressClass"
    return Finding(subject, "NoIngressClass", message, step, "warning")


def _describe_fault(view: UserScopedLister, name: str) -> str:
    if name not in view.memoize(_classes_by_name):
        return ""
    controller = view.memoize(_controller_of_class, name)
    if controller.pod is None:
        return "has no pod" if controller.is_addon else ""
    if not pods.is_ready(controller.pod):
        return "has no ready pod"
    if controller.is_addon and not is_allowed(view, controller.pod, _LIST_INGRESSES):
        return "may not read Ingresses"
    return ""


def _classes_by_name(view: UserScopedLister) -> dict[str, api.IngressClass]:
    classes = view.unscoped.list_if_allowed(kinds.INGRESS_CLASSES, "")
    return {name_of(item): item for item in classes}


def _fallback_class(view: UserScopedLister) -> str:
    """Return the class for Ingresses without one. Traefik takes them, also as no default."""
    for name, item in view.memoize(_classes_by_name).items():
        is_default = annotations_of(item).get(_DEFAULT_ANNOTATION) == "true"
        if is_default or item.get("spec", {}).get("controller") == _TRAEFIK:
            return name
    return ""


def _controller_of_class(view: UserScopedLister, name: str) -> IngressController:
    """Find the pods by the labels that charts give to both them and their class."""
    ingress_class = view.memoize(_classes_by_name)[name]
    labels, program = labels_of(ingress_class), ingress_class.get("spec", {}).get("controller", "")
    if is_addon := _ADDON_LABEL in labels.items():
        selector = dict([_ADDON_LABEL])
    else:
        selector = {key: labels[key] for key in (_NAME_LABEL, _INSTANCE_LABEL) if key in labels}
        selector.setdefault(_NAME_LABEL, _POD_NAMES.get(program, name))
    candidates = [
        pod
        for pod in view.unscoped.pods_with_labels(selector)
        if pods.is_active(pod) and not pods.is_team_pod(pod)
        if not is_addon or namespace_of(pod) == "kube-system"
    ]
    pod = max(candidates, key=pods.is_ready, default=None)
    return IngressController(name, pod, program == _TRAEFIK, is_addon)
