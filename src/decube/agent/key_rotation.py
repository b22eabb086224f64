"""Follows the rotation of the cluster's CA and of the key of tokens.

The leader annotates the Node with the generation of a phase. That is only a signal: the agent asks
a server what to trust, and confirms in another annotation once it and its pods have everything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.keyring.phases import (
    NODE_KEYS,
    applied_annotation,
    requested_annotation,
)
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of
from decube.model.joining import TRUST_PATH, TrustedCas

if TYPE_CHECKING:
    from decube.agent.certificate_rotation import ClientCertificateManager
    from decube.agent.kubelet_api.listener import KubeletPortListener
    from decube.agent.wiring.components import AgentComponents
    from decube.keyring.phases import KeyName

_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=30.0)
_FAILURES_MAX: Final = 4
"""The agent in a server waits for its kubeconfig, which is no problem yet."""
_ROTATION_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "KeyRotationFailed")
_log = structlog.get_logger("decube.agent")


class KeyRotationFollower:
    """Applies each phase that the Node's annotations ask for."""

    def __init__(
        self,
        agent: AgentComponents,
        certificates: ClientCertificateManager,
        kubelet: KubeletPortListener,
    ) -> None:
        self._agent = agent
        self._certificates = certificates
        self._kubelet = kubelet
        self._applied: dict[KeyName, str] = {}

    async def run(self) -> None:
        """Follow until cancelled."""
        async for _ in self._agent.nodes.changes():
            backoff, failures = Backoff(_RETRIES), 0
            while requests := self._open_requests():
                try:
                    for name, generation in requests.items():
                        await self._apply(name, generation)
                except DecubeError as error:
                    if (failures := failures + 1) >= _FAILURES_MAX:
                        message = f"cannot follow the rotation of keys: {error.message}"
                        self._agent.problems.report(_ROTATION_FAILED, message)
                    await backoff.pause()
            if failures:
                self._agent.problems.clear(_ROTATION_FAILED)

    def _open_requests(self) -> dict[KeyName, str]:
        requests: dict[KeyName, str] = {}
        for node in self._agent.nodes.objects.values():
            annotations = annotations_of(node)
            for name in NODE_KEYS:
                requested = annotations.get(requested_annotation(name), "")
                confirmed = annotations.get(applied_annotation(name), "").partition(" ")[0]
                # The watch may not have shown the last confirmation yet.
                is_seen = self._applied.get(name) == node["metadata"].get("resourceVersion")
                if requested and requested != confirmed and not is_seen:
                    requests[name] = requested
        return requests

    async def _apply(self, name: KeyName, generation: str) -> None:
        agent = self._agent
        versions = [node["metadata"]["resourceVersion"] for node in agent.nodes.objects.values()]
        if name == "ca":
            cas = msgspec.convert(await agent.api.call("GET", TRUST_PATH), TrustedCas)
            await self._certificates.use_cas(cas)
            self._kubelet.use_client_ca(cas.client_issuer)
        await agent.node.volumes.renew_credentials()
        confirmation = {applied_annotation(name): f"{generation} {agent.clock.unix_s():.3f}"}
        patch = {"metadata": {"annotations": confirmation}}
        await agent.api.patch(NODES, "", agent.options.name, patch)
        self._applied[name] = "".join(versions)
        _log.info("followed the rotation of a key", key=name, generation=generation)
