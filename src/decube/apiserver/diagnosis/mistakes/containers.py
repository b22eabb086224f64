"""Checks settings of a pod that admission accepts, but with which its containers would not work."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.diagnosis.abilities.backends import find_loopback_listeners
from decube.apiserver.diagnosis.abilities.replacement import find_full_quota, find_missing_node
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.templates import find_missing_key, mistake
from decube.kube import kinds, pods
from decube.kube.metadata import labels_of
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.mistakes.templates import Template
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_MEMORY_BYTES_MIN: Final = 100_000
"""No process fits into less, so such an amount has the unit `m`, or none."""
_SOURCES: Final = (
    ("configMap", kinds.CONFIG_MAPS, "name"),
    ("secret", kinds.SECRETS, "secretName"),
)


def check_memory_units(_: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding for an amount of memory like `256m`. A request is only a suspicion."""
    for container in pods.init_and_regular_containers(template.pod["spec"]):
        resources: Any = container.get("resources", {})
        for field, noun in (("limits", "limit"), ("requests", "request")):
            amount = resources.get(field, {}).get("memory", "0")
            # Charts request a byte or so to keep the request from defaulting to the limit.
            is_meant = noun == "request" and not amount.endswith("m")
            if 0 < parse_quantity(amount).value < _MEMORY_BYTES_MIN and not is_meant:
                yield Finding(
                    template.subject,
                    "WrongMemoryUnit",
                    f"has a memory {noun} of only {amount} in its container {container['name']}",
                    "use the unit Mi or Gi: a plain number is bytes, and m is thousandths of one",
                    "warning",
                    is_suspicion=noun == "request",
                )
                break


def check_user(_: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding for each container that has both `runAsNonRoot` and the user 0."""
    spec = template.pod["spec"]
    for container in pods.init_and_regular_containers(spec):
        context = {**spec.get("securityContext", {}), **container.get("securityContext", {})}
        if context.get("runAsNonRoot") and context.get("runAsUser") == 0:
            yield Finding(
                template.subject,
                "RootNotAllowed",
                f"cannot start its container {container['name']}: it has runAsNonRoot and user 0",
                "set another `runAsUser`, or `runAsNonRoot: false` for that container",
                "warning",
            )


def check_sub_paths(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion for each `subPath` that is no key of its ConfigMap or Secret.

    The container starts, with an empty directory in the place of the file.
    """
    spec = template.pod["spec"]
    volumes: dict[str, Any] = {volume["name"]: volume for volume in spec.get("volumes", ())}
    for container in pods.init_and_regular_containers(spec):
        for mount in container.get("volumeMounts", ()):
            key = mount.get("subPath", "").removeprefix("./").partition("/")[0]
            for field, kind, name_field in _SOURCES if key.strip(".") else ():
                source = volumes.get(mount["name"], {}).get(field)
                if not source or source.get("items") or source.get("optional"):
                    continue
                target = DiagnosedObjectRef(kind, template.namespace, source.get(name_field, ""))
                cause = find_missing_key(view, target, (key,))
                if cause and cause.reason == "KeyNotFound":  # Another check finds a missing object.
                    message = f"gets no file at {mount['mountPath']}"
                    yield replace(mistake(template.subject, message, cause), is_suspicion=True)


def check_listeners(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding if a port that a Service targets is open only for the pod itself."""
    if template.subject.kind is kinds.PODS:
        yield from find_loopback_listeners(view, template.pod)
    elif pod := _first_pod_of(view, template):
        for cause in find_loopback_listeners(view, pod):
            yield mistake(template.subject, "cannot be reached", cause)


def check_next_pod(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a finding if a quota has no room for the next pod, and a suspicion if no node has.

    A workload without pods has a rejection or a Pending pod that shows it. A node may be added.
    """
    subject, pod = template
    if subject.kind in (kinds.PODS, kinds.JOBS):
        return
    old = _first_pod_of(view, template)
    if subject.kind is kinds.CRON_JOBS:
        old = pod if (view.get(*subject) or {}).get("status", {}).get("active") else None
    elif old is None or pods.phase_of(old) != "Running":
        return
    yield from filter(None, [find_full_quota(view, subject, pod, old)])
    if finding := find_missing_node(view, subject, pod):
        yield replace(finding, is_suspicion=True)


def _first_pod_of(view: UserScopedLister, template: Template) -> api.Pod | None:
    labels = labels_of(template.pod)
    return view.first_pod_matching(template.namespace, {"matchLabels": labels}) if labels else None
