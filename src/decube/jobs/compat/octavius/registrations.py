"""Stores the registrations of Octavius' executors, to authenticate their later RPCs.

An Octavius executor sends its token only when it registers; its other RPCs carry just its id. So
the server stores the token encrypted, and verifies it again for each RPC. An RPC must come from the
IP address that registered the id.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Denied, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name, validate_name
from decube.objects.kind import Kind
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from decube.jobs.definitions.secrets import SecretService
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

_TOKEN: Final = "token"  # noqa: S105 - the name of a field


class RegistrationSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The IP address from which an executor registered, and its encrypted token."""

    address: str = ""
    token: str = ""


class OctaviusExecutor(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A registered Octavius executor, stored at `/decube/octavius-executors/NAME`."""

    spec: RegistrationSpec = RegistrationSpec()


def _skip_validation(executor: OctaviusExecutor) -> None:
    """Skip validation: only `OctaviusRegistrations` writes these objects."""


OCTAVIUS_EXECUTORS: Final = Kind(
    "octavius-executors", "executor", OctaviusExecutor, _skip_validation, is_namespaced=False
)


def executor_name(executor_id: str) -> Name:
    """Return the name for an Octavius executor id: the id in lower case. Raises `Invalid`."""
    return validate_name(executor_id.lower())


class OctaviusRegistrations:
    """Registers Octavius' executors, and looks up their tokens."""

    def __init__(self, store: Store, secrets: SecretService, unreadable: UnreadableRows) -> None:
        self._secrets = secrets
        self._objects = Objects(
            store, OCTAVIUS_EXECUTORS, unreadable, clock=SystemClock(), ids=RandomIds()
        )

    async def add(self, executor_id: str, address: str, token: str) -> None:
        """Create or replace an executor's registration. Raises `Invalid` and `KeyMissing`."""
        name = executor_name(executor_id)
        spec = RegistrationSpec(address, await self._secrets.seal({_TOKEN: token}))
        try:
            await self._objects.create(OctaviusExecutor(ObjectMeta(name=name), spec))
        except AlreadyExists:
            await self._objects.update(
                "", name, lambda executor: msgspec.structs.replace(executor, spec=spec)
            )

    async def token_of(self, executor_id: str, address: str) -> str:
        """Return the token that an executor registered from `address`. Raises `Denied`."""
        try:
            spec = (await self._objects.get("", executor_name(executor_id))).spec
        except (NotFound, Invalid) as error:
            raise _not_registered_error() from error
        if spec.address != address:
            raise _not_registered_error()
        return self._secrets.open(spec.token)[_TOKEN]


def _not_registered_error() -> Denied:
    return Denied("executor not registered", hint="run `executor register` on this machine")
