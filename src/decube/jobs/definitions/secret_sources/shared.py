"""Stores the secrets that several jobs of a namespace, or several global jobs, can use.

Each is one object at `/decube/shared-secrets/NAME`, with a qualified name. Its value is encrypted
with the key of jobs, and bound to that name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.jobs.admission import AdmittedObjects, NamespaceAdmission
from decube.jobs.definitions.listing import list_query
from decube.jobs.definitions.secret_references import validate_shared_name
from decube.jobs.definitions.secrets import validate_secret_value
from decube.jobs.namespaces import GLOBAL, namespace_of, namespace_of_object, validate_qualified
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name
from decube.model.selector import EVERYTHING
from decube.objects.kind import Kind
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.jobs.definitions.secrets import SecretCipher
    from decube.objects.codec import UnreadableRows
    from decube.objects.pagination import Page
    from decube.store.protocol import Store

_PURPOSE: Final = "shared secret of jobs"
_PER_NAMESPACE_MAX: Final = 500


class SharedSecretSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ciphertext of a shared secret."""

    value: str = ""


class SharedSecret(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A stored secret that jobs refer to by its name."""

    spec: SharedSecretSpec = SharedSecretSpec()


SHARED_SECRETS: Final = Kind(
    "shared-secrets",
    "shared secret",
    SharedSecret,
    lambda _: None,  # the value is validated before it is encrypted
    is_namespaced=False,
    check_name=lambda name: validate_qualified(validate_shared_name, name),
    fields={"namespace": namespace_of_object},
    namespace_of=namespace_of_object,
)


class SharedSecretService:
    """Sets, lists and decrypts shared secrets by their qualified names. Can raise `KeyMissing`."""

    def __init__(
        self,
        store: Store,
        keys: SecretCipher,
        unreadable: UnreadableRows,
        admission: NamespaceAdmission | None = None,
    ) -> None:
        self._store = store
        self._keys = keys
        self._objects = AdmittedObjects(
            store, SHARED_SECRETS, unreadable, clock=SystemClock(), ids=RandomIds()
        )
        self._objects.admission = admission

    async def set(self, name: str, value: str) -> None:
        """Create a secret, or replace its value. Raises `Invalid`, which never has the value."""
        SHARED_SECRETS.check_name(name)
        validate_secret_value(value)
        await self._keys.ensure_stored()
        spec = SharedSecretSpec(self._keys.encrypt(value.encode(), _PURPOSE, _owner(name)))
        try:
            await self._objects.update(GLOBAL, name, lambda secret: replace(secret, spec=spec))
        except NotFound:
            await self._require_room(namespace_of(name))
            try:
                await self._objects.create(SharedSecret(ObjectMeta(name=Name(name)), spec))
            except AlreadyExists:  # another request was faster
                await self._objects.update(GLOBAL, name, lambda secret: replace(secret, spec=spec))

    async def value(self, name: str) -> str:
        """Return a decrypted secret. Raises `NotFound` and `Corrupt`."""
        try:
            secret = await self._objects.get(GLOBAL, name)
        except NotFound as error:
            raise NotFound(
                f"it does not exist: set it with `decube jobs shared-secrets set {name}`"
            ) from error
        return self._keys.decrypt(secret.spec.value, _PURPOSE, _owner(name)).decode()

    async def list(self, namespace: str, limit: int, continue_token: str) -> Page[SharedSecret]:
        """Read a page of a namespace's secrets; `*` is all. Raises `Invalid` and `Compacted`."""
        return await self._objects.list(list_query(namespace, EVERYTHING, limit, continue_token))

    async def remove(self, name: str) -> bool:
        """Delete a secret. Return whether it existed."""
        return await self._objects.delete(GLOBAL, name)

    def reencrypt(self, secret: SharedSecret) -> SharedSecret:
        """Return a secret encrypted with the current key. Raises `Corrupt`."""
        if self._keys.is_current(secret.spec.value):
            return secret
        owner = _owner(secret.metadata.name)
        value = self._keys.decrypt(secret.spec.value, _PURPOSE, owner)
        return replace(secret, spec=SharedSecretSpec(self._keys.encrypt(value, _PURPOSE, owner)))

    async def _require_room(self, namespace: str) -> None:
        if not namespace:
            return
        keys = KeyRange.prefix(f"{SHARED_SECRETS.root}{namespace}/".encode())
        stored = await self._store.range(RangeRequest(range=keys, count_only=True))
        if stored.count >= _PER_NAMESPACE_MAX:
            raise Invalid(
                f"namespace {namespace} has {_PER_NAMESPACE_MAX} shared secrets: remove one first",
                field="name",
            )


def _owner(name: str) -> str:
    return f"shared secret {name}"
