"""Settings of pods that this node cannot apply. Their containers wait, and say why."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.agent.references import NotConfigured

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object


def refuse_unsupported(pod: Object, container: Object) -> None:
    """Raise `NotConfigured` if a container would run without something that it asks for."""
    if found := ", ".join(dict.fromkeys(_unsupported(pod["spec"], container))):
        raise NotConfigured(f"this node does not support {found}")


def refuse_root(pod: Object, container: Object, image_user: str) -> None:
    """Raise `NotConfigured` if a container must not run as root, but could."""
    settings = {**pod["spec"].get("securityContext", {}), **container.get("securityContext", {})}
    if not settings.get("runAsNonRoot"):
        return
    user, name = str(settings.get("runAsUser", image_user or 0)), container["name"]
    if user == "root" or (user.isdecimal() and not int(user)):
        raise NotConfigured(f"container {name} has runAsNonRoot and would run as root")
    if not user.isdecimal():
        text = f'container {name} has runAsNonRoot, but the user "{user}" of its image'
        raise NotConfigured(f"{text} is not a number: set runAsUser")


def _unsupported(spec: Object, container: Object) -> Iterator[str]:
    if spec.get("hostUsers") is False:
        yield "hostUsers: false"
    if spec.get("securityContext", {}).get("supplementalGroupsPolicy") == "Strict":
        yield "supplementalGroupsPolicy: Strict"
    for part, name in (("resources", "claims"), ("lifecycle", "stopSignal")):
        if container.get(part, {}).get(name):
            yield f"{part}.{name}"
    for rule in container.get("restartPolicyRules", ()):
        if rule.get("action") != "Restart":
            yield f"the action {rule.get('action')} of restartPolicyRules"
    if any("fileKeyRef" in (one.get("valueFrom") or {}) for one in container.get("env", ())):
        yield "fileKeyRef"
    if any(one.get("recursiveReadOnly") == "Enabled" for one in container.get("volumeMounts", ())):
        yield "recursiveReadOnly: Enabled"
