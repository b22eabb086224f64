"""Checks the services that use replicated volumes, and includes their unnamed volumes."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.kube.replicated_volumes import REPLICATED, wants_copy

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from decube.applications.compose.project import Findings, Service
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import PersistentVolumeClaim as Claim


def replicate_together(
    service: Service, objects: Iterable[Object], unnamed: Collection[str], findings: Findings
) -> None:
    """Let all claims of a service fail over if one does, or report why they cannot."""
    claims = {o["metadata"]["name"]: o for o in objects if o["kind"] == "PersistentVolumeClaim"}
    replicated = [n for n, claim in claims.items() if wants_copy(cast("Claim", claim))]
    if not replicated:
        return
    subject = f"the replicated volume {replicated[0]}"
    for name in sorted(claims.keys() - set(replicated)):
        if name in unnamed:
            claims[name]["metadata"].setdefault("annotations", {})[REPLICATED] = "true"
        else:
            advice = "replicate it too, as a named volume, or mount its files with :ro"
            text = f"{name} would keep the service from failing over with {subject}: {advice}"
            findings.error(service.path("volumes"), text)
    if service.model.get("network_mode") == "host":
        text = f"a failover of {subject} could not cut the service off: publish its ports instead"
        findings.error(service.path("network_mode"), text)
    if service.deploy.get("mode") == "global":
        findings.error(service.path("deploy.mode"), f"pods on all nodes cannot share {subject}")
