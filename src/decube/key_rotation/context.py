"""What the components of a rotation use of their server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.apiserver.identity.files import CredentialFileWriter
    from decube.apiserver.identity.renewal import CertificateRenewer
    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import Rotation
    from decube.keyring.service import Keyring
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.server_state import NodeState
    from decube.store.protocol import Store


@dataclass(frozen=True, slots=True, kw_only=True)
class RotationContext:
    """A server's parts. `reencrypt_jobs` is None without jobs."""

    node: NodeState
    store: Store
    keyring: Keyring
    control_plane: KubernetesControlPlanePart
    files: CredentialFileWriter
    certificates: CertificateRenewer
    reencrypt_jobs: Callable[[], Awaitable[int]] | None
    find_running_action: Callable[[], Awaitable[str]]
    """Returns that of the machine plan, such as `reboot`, or ""."""

    def running_rotations(self) -> dict[KeyName, Rotation]:
        """Return the rotations that have not ended."""
        rotations = self.keyring.stored.rotations
        return {name: rotation for name, rotation in rotations.items() if rotation.is_running}
