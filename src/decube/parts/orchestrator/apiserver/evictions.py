"""The subresource `pods/eviction`, which `kubectl drain` uses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.model.errors import bad_request
from decube.parts.orchestrator.registry.eviction import evict
from decube.parts.orchestrator.registry.options import parse_delete_options

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.parts.orchestrator.registry.service import Registry
    from decube.store.protocol import Store

_CREATED: Final = 201


class Evictions:
    """Serves requests to evict pods."""

    def __init__(self, store: Store, resources: Registry, clock: Clock) -> None:
        self._store = store
        self._resources = resources
        self._clock = clock

    async def answer(self, target: Target, sent: Object, client: WriteOptions) -> Answer:
        """Evict a pod. Raises `Refused`."""
        try:
            options = parse_delete_options(sent.get("deleteOptions") or {})
        except msgspec.ValidationError as error:
            raise bad_request(f"the options of the deletion cannot be read: {error}") from error
        pod = await self._resources.get(target.kind, *target.place)
        metadata = {
            **(sent.get("metadata") or {}),
            "namespace": target.namespace,
            "name": target.name,
        }
        await self._resources.admit_subresource(target.kind, {**sent, "metadata": metadata}, client)
        await evict(self._store, self._resources, self._clock, pod, options)
        status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
        return json_answer({**status, "code": _CREATED}, _CREATED)
