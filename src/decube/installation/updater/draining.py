"""Cordons this machine's node for a reboot, and asks for its drain, with the node's certificate.

The annotation `decube.io/cordoned-for-reboot` is written with the cordon, in one patch. So it is
certain, also after a crash, that no cordon of an operator is removed.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.drains.client import request_drain, request_preview
from decube.drains.preview import list_pods
from decube.drains.steps import require_cordon
from decube.drains.types import DrainRequest
from decube.kit.errors import Conflict, DecubeError, Invalid
from decube.kit.text import join_abbreviated
from decube.kube.drain.selection import DrainRules
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of, key_of
from decube.kube.pods import is_ready, is_terminal

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.drains.client import StartedDrain
    from decube.machine_updates.types import Work

CORDON_ANNOTATION: Final = "decube.io/cordoned-for-reboot"
_NAMES_MAX: Final = 5


class RebootDrain:
    """The node's steps around a reboot. Those with a result return what they wait for, or ""."""

    def __init__(self, api: KubernetesClient, name: str, work: Work) -> None:
        self._api = api
        self._name = name
        rules = DrainRules(
            ignore_daemonsets=True,
            delete_emptydir_data=work.delete_emptydir_data,
            force=work.force,
            wait_for_jobs=not work.force,
        )
        # The leader must not cordon: it could do so after this updater has given up.
        self._request = DrainRequest(rules=rules, timeout_s=work.timeout_s, cordon=False)
        self._started: StartedDrain | None = None

    async def check(self) -> None:
        """Raise `Invalid` if a pod would block the drain, and the errors of the API."""
        preview = await request_preview(self._api, self._name, self._request)
        if preview.missing_options:
            raise Invalid(f"its drain needs {preview.missing_options}")

    async def set_cordon(self, *, is_cordoned: bool) -> str:
        """Cordon the node unless it is, or remove a cordon that this class has set."""
        try:
            node = await self._api.get(NODES, "", self._name)
            if is_cordoned and node["spec"].get("unschedulable"):
                return ""
            if not is_cordoned and CORDON_ANNOTATION not in annotations_of(node):
                return ""
            metadata = {
                "resourceVersion": node["metadata"]["resourceVersion"],
                "annotations": {CORDON_ANNOTATION: "true" if is_cordoned else None},
            }
            patch = {"metadata": metadata, "spec": {"unschedulable": is_cordoned or None}}
            await self._api.patch(NODES, "", self._name, patch)
        except (*TRANSIENT_ERRORS, Conflict) as error:
            return f"cannot {'cordon' if is_cordoned else 'uncordon'} the node: {error.message}"
        return ""

    async def advance(self) -> str:
        """Start the drain, or ask how far it is. Raises `DecubeError` if waiting cannot help."""
        if self._started is None and (blocker := await self.set_cordon(is_cordoned=True)):
            return blocker
        try:
            if self._started is None:
                self._started = await request_drain(self._api, self._name, self._request)
            if self._started.record.is_active:
                await self._started.read_next()
            # Pods could also return after the drain, while the executor's jobs finish.
            await require_cordon(self._api, self._name)
        except TRANSIENT_ERRORS as error:
            return f"cannot drain the node: {error.message}"
        record = self._started.record
        if record.is_active:
            pods = record.progress.describe_remaining_pods() or "the drain has not ended"
            has_jobs = bool(record.progress.pods_in("Running"))
            return f"{pods} (--force does not wait for Jobs)" if has_jobs else pods
        record.require_success()
        return ""

    async def cancel(self) -> None:
        """End an unfinished drain. If no server responds, the uncordon or its timeout does."""
        if self._started is not None:
            with suppress(DecubeError):
                await self._started.cancel()

    async def find_starting_pods(self) -> str:
        """Name the pods that are not ready yet, such as those that waited for a local volume."""
        try:
            pods = await list_pods(self._api, self._name)
        except TRANSIENT_ERRORS as error:
            return error.message
        names = ["/".join(key_of(pod)) for pod in pods if not (is_terminal(pod) or is_ready(pod))]
        return f"pods are starting: {join_abbreviated(names, _NAMES_MAX)}" if names else ""
