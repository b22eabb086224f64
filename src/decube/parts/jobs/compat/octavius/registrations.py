"""Which executors of Octavius are registered.

An executor of Octavius sends its token only when it registers. All its other calls have its id and
nothing else. So the server keeps the token, encrypted, and checks it again for each call. A call
must come from the IP address that registered the id.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Denied, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name, check_name
from decube.objects.kind import Kind
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.definitions.secrets import Secrets
    from decube.store.protocol import Store

_TOKEN: Final = "token"  # noqa: S105 - the name of a field


class RegistrationSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The address that registered, and the encrypted token."""

    address: str = ""
    token: str = ""


class OctaviusExecutor(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A registered executor, at `/decube/octavius-executors/NAME`."""

    spec: RegistrationSpec = RegistrationSpec()


def _check(executor: OctaviusExecutor) -> None:
    """Accept all: only `Registrations` makes them."""


OCTAVIUS_EXECUTORS: Final = Kind(
    "octavius-executors", "executor", OctaviusExecutor, _check, is_namespaced=False
)


def name_of(executor_id: str) -> Name:
    """Return the name of an executor: its id without capital letters. Raises `Invalid`."""
    return check_name(executor_id.lower())


class Registrations:
    """The registered executors of a store."""

    def __init__(self, store: Store, secrets: Secrets, unreadable: UnreadableRows) -> None:
        self._secrets = secrets
        self._objects = Objects(
            store, OCTAVIUS_EXECUTORS, unreadable, clock=SystemClock(), ids=RandomIds()
        )

    async def add(self, executor_id: str, address: str, token: str) -> None:
        """Register an executor, again if it is known. Raises `Invalid` and `KeyMissing`."""
        name = name_of(executor_id)
        spec = RegistrationSpec(address, await self._secrets.seal({_TOKEN: token}))
        try:
            await self._objects.create(OctaviusExecutor(ObjectMeta(name=name), spec))
        except AlreadyExists:
            await self._objects.update(
                "", name, lambda known: msgspec.structs.replace(known, spec=spec)
            )

    async def token_of(self, executor_id: str, address: str) -> str:
        """Return the token of an executor. Raises `Denied`, and `KeyMissing`."""
        try:
            spec = (await self._objects.get("", name_of(executor_id))).spec
        except (NotFound, Invalid) as error:
            raise _not_registered() from error
        if spec.address != address:
            raise _not_registered()
        return self._secrets.open(spec.token)[_TOKEN]


def _not_registered() -> Denied:
    return Denied("executor not registered", hint="run `executor register` on this machine")
