"""Admits new objects of jobs to a namespace: it must exist, not be terminating, and have room.

The write compares the Namespace that was read. So once a deletion has begun, the content of that
namespace can only shrink. Without the orchestrator there are no Namespaces, and any name will do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

import msgspec
from msgspec.structs import replace

from decube.jobs.namespaces import namespace_of_object
from decube.kit.errors import Conflict, Corrupt, NotFound
from decube.model.metadata import Resource
from decube.objects.kind import ROOT
from decube.objects.objects import NO_COMPANIONS, Companions, Objects
from decube.store.types import Compare, KeyRange, RangeRequest, has_revision

if TYPE_CHECKING:
    from decube.config.settings import Settings
    from decube.jobs.quotas import JobQuotas
    from decube.store.protocol import Store


_PREFIX: Final = f"{ROOT}kubernetes/core/namespaces/".encode()


class NamespaceState(msgspec.Struct, frozen=True, rename="camel"):
    """The metadata of a Namespace. All of it is empty if there is none."""

    uid: str = ""
    deletion_timestamp: str | None = None


class _Namespace(msgspec.Struct):
    metadata: NamespaceState


class Admitted(msgspec.Struct, frozen=True):
    """The uid of the Namespace, and the conditions for the write of the new object."""

    uid: str = ""
    compares: tuple[Compare, ...] = ()


async def read_namespace(store: Store, namespace: str) -> tuple[NamespaceState, Compare]:
    """Read a Namespace, with the condition that it is unchanged. Raises `Corrupt`."""
    key = _PREFIX + namespace.encode()
    rows = (await store.range(RangeRequest(range=KeyRange(key)))).kvs
    if not rows:
        return NamespaceState(), has_revision(key, 0)
    try:
        state = msgspec.json.decode(rows[0].value, type=_Namespace).metadata
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"the namespace {namespace} cannot be read: {error}") from error
    return state, has_revision(key, rows[0].mod_revision)


class NamespaceAdmission:
    """Decides whether a namespace takes a new object."""

    def __init__(self, store: Store, quotas: JobQuotas, settings: Settings) -> None:
        self._store = store
        self.quotas = quotas
        self._has_orchestrator = settings.orchestrator.enabled

    async def admit(self, namespace: str, new: object = None) -> Admitted:
        """Admit and charge a new object. Raises `NotFound`, `Conflict` and `Exhausted`."""
        if not namespace:
            return Admitted()
        state, is_unchanged = await read_namespace(self._store, namespace)
        if state.deletion_timestamp:
            raise Conflict(
                f"the namespace {namespace} is being deleted, so nothing can be created in it",
                reason="namespace_terminating",
            )
        if self._has_orchestrator and not state.uid:
            raise NotFound(
                f"the namespace {namespace} does not exist",
                hint=f"`decube teams apply {namespace}` creates it",
            )
        if new is not None:
            await self.quotas.admit_object(namespace, len(msgspec.json.encode(new)))
        return Admitted(state.uid, (is_unchanged,))


class AdmittedObjects[T: Resource](Objects[T]):
    """Objects with qualified names, whose creation passes `admission` once that is set."""

    admission: NamespaceAdmission | None = None

    @override
    async def create(self, draft: T, *, companions: Companions = NO_COMPANIONS) -> T:
        if self.admission is not None:
            admitted = await self.admission.admit(namespace_of_object(draft), draft)
            companions = replace(companions, compares=(*companions.compares, *admitted.compares))
        return await super().create(draft, companions=companions)
