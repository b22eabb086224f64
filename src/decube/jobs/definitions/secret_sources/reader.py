"""Reads the value of a secret from its source, each time that a run needs it.

Nothing is cached beyond one batch of runs, and nothing is stored, so a new attempt gets the current
value. All names are looked up in the namespace of the job.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.definitions.arguments import VALUE_BYTES_MAX
from decube.jobs.definitions.secret_sources.vault import TIMEOUT_S, VaultUnavailable
from decube.jobs.namespaces import beside, namespace_of
from decube.kit.errors import Denied, Invalid, NotFound, Unavailable
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.jobs.definitions.secret_sources.shared import SharedSecretService
    from decube.jobs.definitions.secret_sources.vault import VaultClient
    from decube.jobs.types import SecretName
    from decube.kit.clock import Clock

    KubernetesSecrets = Callable[[str, str], Awaitable[Mapping[str, bytes]]]

_BATCH_S_MAX: Final = TIMEOUT_S
"""After this time in Vault, the rest of a batch waits, so that its executor gets a response."""


class SecretSources(NamedTuple):
    """The sources of a server. `kubernetes` returns a Secret's data by namespace and name.

    `require_trust` raises `Denied` if a namespace's paths in Vault are an earlier one's.
    """

    shared: SharedSecretService
    kubernetes: KubernetesSecrets
    vault: VaultClient
    require_trust: Callable[[str], Awaitable[None]]
    clock: Clock


class SecretReader:
    """Reads secrets for one request or batch of runs, and asks Vault for each path only once."""

    def __init__(self, sources: SecretSources) -> None:
        self._sources = sources
        self._from_vault: dict[tuple[str, str], dict[str, str] | NotFound] = {}
        self._vault_outage: VaultUnavailable | None = None
        self._vault_time_s = 0.0

    async def read(self, job: str, secret: SecretName) -> str:
        """Return a value. Raises `NotFound`, `VaultUnavailable`, and the errors of the store."""
        subject = f"cannot get secret {secret.name} from {secret.source}"
        try:
            return _validated(await self._read(job, secret))
        except (NotFound, Invalid, Denied) as error:
            raise NotFound(f"{subject}: {error.message}") from error
        except VaultUnavailable as error:
            raise VaultUnavailable(f"{subject}: {error.message}") from error

    async def _read(self, job: str, secret: SecretName) -> bytes:
        namespace = namespace_of(job)
        if secret.vault:
            fields = await self._read_vault(namespace, secret.vault.path)
            data: Mapping[str, bytes] = {key: text.encode() for key, text in fields.items()}
            key = secret.vault.key
        elif secret.kubernetes:
            data = await self._sources.kubernetes(namespace, secret.kubernetes.name)
            key = secret.kubernetes.key
        else:
            return (await self._sources.shared.value(beside(job, secret.shared))).encode()
        if key not in data:  # who reads the reason of a run may not know the other keys
            raise NotFound(f"it has no key {quoted(key)}")
        return data[key]

    async def _read_vault(self, namespace: str, path: str) -> dict[str, str]:
        if (namespace, path) not in self._from_vault:
            self._from_vault[namespace, path] = await self._ask_vault(namespace, path)
        if isinstance(found := self._from_vault[namespace, path], NotFound):
            raise found
        return found

    async def _ask_vault(self, namespace: str, path: str) -> dict[str, str] | NotFound:
        if self._vault_outage is not None:
            raise self._vault_outage
        if self._vault_time_s > _BATCH_S_MAX:
            raise Unavailable("Vault is slow, so the run waits for its turn")
        await self._sources.require_trust(namespace)
        clock = self._sources.clock
        started_s = clock.monotonic_s()
        try:
            return await self._sources.vault.read(namespace, path)
        except NotFound as error:
            return error
        except VaultUnavailable as error:
            self._vault_outage = error
            raise
        finally:
            self._vault_time_s += clock.monotonic_s() - started_s


def _validated(value: bytes) -> str:
    """Return a value as text. Raises `Invalid` instead of changing it."""
    if len(value) > VALUE_BYTES_MAX:
        raise Invalid(f"it has more than {VALUE_BYTES_MAX} bytes")
    text = value.decode(errors="replace")
    if "\0" in text or text.encode() != value:
        raise Invalid("it is not UTF-8 text: store it as base64, and decode it in the job")
    return text
