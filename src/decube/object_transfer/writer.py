"""Carries out a plan. It creates and patches, and never deletes.

Each write is guarded by a `resourceVersion`. After a conflict or an outage, the object is read and
judged again, exactly as a new run would.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.errors import TRANSIENT_ERRORS, MissingAccount, WebhookFailed
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    DecubeError,
    NotFound,
    Unauthenticated,
    Unavailable,
)
from decube.kube.workloads import HELD
from decube.object_transfer import changes
from decube.object_transfer.addresses import YIELD_S
from decube.object_transfer.changes import Action, Copy
from decube.object_transfer.holds import release_patch
from decube.object_transfer.items import MANAGER, Item, Key, is_finished_job
from decube.object_transfer.plan import missing_prerequisite, why_in_conflict
from decube.object_transfer.reading import for_each, get_item

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.object_transfer.plan import Plan, Target

RETRY_DELAYS_S: Final = (0.0, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 4.0)


@dataclass
class Outcome:
    """The objects that a run has written, and those that it could not."""

    written: list[Key] = field(default_factory=list)
    failed: dict[Key, str] = field(default_factory=dict)


async def patch_item(
    api: KubernetesClient, item: Item, patch: Object, manager: str = MANAGER, subresource: str = ""
) -> Item:
    """Apply a merge patch unless the object has changed. Raises `Conflict` and `DecubeError`."""
    metadata = {**patch.get("metadata", {})}
    metadata["resourceVersion"] = item.get("metadata", "resourceVersion")
    path = f"{item.path(subresource)}?fieldManager={manager}"
    body = {**patch, "metadata": metadata}
    media_type = "application/merge-patch+json"
    return item.with_object(await api.call("PATCH", path, body, media_type=media_type))


class Writer:
    """Writes the copies of a plan, wave by wave."""

    def __init__(self, api: KubernetesClient, target: Target, *, overwrite: bool) -> None:
        self._api = api
        self._existing = target.items
        self._overwrite = overwrite
        self._uids = {key: item.uid for key, item in target.items.items()}
        self._outcome = Outcome()

    async def run(self, plan: Plan, on_progress: Callable[[float, float], None]) -> Outcome:
        """Write all copies. Raises `Unavailable` and `Unauthenticated`; the rest is per object."""
        outcome, writes = self._outcome, set(plan.writes)
        missing: set[Key] = set()

        async def write(copy: Copy) -> None:
            if reason := missing_prerequisite(copy, missing) or await self._write(copy):
                outcome.failed[copy.key] = reason
                if copy.key not in self._uids:  # A partial copy can already own others.
                    missing.add(copy.key)
            else:
                outcome.written.append(copy.key)
            on_progress(len(outcome.written) + len(outcome.failed), len(writes))

        for wave in plan.copies.waves:
            if any(copy.yields and plan.actions.get(copy.key) is Action.CREATE for copy in wave):
                await asyncio.sleep(YIELD_S)
            await for_each([copy for copy in wave if copy.key in writes], write)
        return outcome

    async def _write(self, copy: Copy) -> str:
        """Bring one copy up to date. Return why that is not possible, or else ""."""
        current = self._existing.get(copy.key)
        failure: DecubeError | None = None
        for delay_s in RETRY_DELAYS_S:
            try:
                if failure is not None:
                    await asyncio.sleep(delay_s)
                    current = await get_item(self._api, copy.manifest)
                return await self._converge(copy, current)
            except Unauthenticated:
                raise
            except DecubeError as error:
                failure = error
                if not _may_pass(error):
                    break
        if isinstance(failure, Unavailable):
            raise failure
        return failure.message if failure else ""

    async def _converge(self, copy: Copy, current: Item | None) -> str:
        if current is None:
            path = f"{copy.manifest.kind.resource.path(copy.key.namespace)}?fieldManager={MANAGER}"
            body = changes.object_to_create(copy, self._uids)
            current = copy.manifest.with_object(await self._api.call("POST", path, body))
        self._uids[copy.key] = current.uid
        if changes.decide(copy, current) is Action.FINISH:
            current = await self._finish(copy, current)
        action = changes.decide(copy, current, overwrite=self._overwrite)
        if action is Action.UPDATE:
            patch = changes.update_patch(copy, current, self._uids)
            current = await self._finish(copy, await patch_item(self._api, current, patch))
        if changes.is_partial(current):
            return "it is copied, but its field managers need its conversion webhook to run"
        return why_in_conflict(current) if action is Action.CONFLICT else ""

    async def _finish(self, copy: Copy, current: Item) -> Item:
        if status := changes.status_to_write(copy, current):
            if changes.awaits_job_controller(current):
                raise Conflict("it stays suspended, because no controller has seen it yet")
            current = await patch_item(self._api, current, {"status": status}, MANAGER, "status")
        if is_finished_job(current) and HELD in current.labels:
            patch = {**release_patch(current), "metadata": {"labels": {HELD: None}}}
            current = await patch_item(self._api, current, patch)
        if patch := changes.fingerprint_patch(copy, current):
            current = await patch_item(self._api, current, patch)
        return await patch_item(
            self._api, current, changes.managers_patch(copy, current, self._uids)
        )


def _may_pass(error: DecubeError) -> bool:
    """Return whether to try again. A new CRD or default ServiceAccount takes a moment."""
    if isinstance(error, WebhookFailed):
        return False  # Its server may be held, and each of many objects would wait for it.
    return isinstance(error, (MissingAccount, Conflict, AlreadyExists, NotFound, *TRANSIENT_ERRORS))
