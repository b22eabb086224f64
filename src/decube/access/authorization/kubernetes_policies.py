"""The default roles and bindings of Kubernetes' own programs, such as `system:kube-scheduler`.

Manifests of add-ons bind to these roles. Only servers with the orchestrator have them, and they are
reconciled when a server becomes the leader, as kube-apiserver does at its start.

No binding here is for all users, all service accounts or nodes. Those of kube-controller-manager
and its controllers are left out: DeCube's controllers need none, and whoever can create a service
account in `kube-system` would get every permission, also for DeCube's tokens and snapshots.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from decube.access.authorization.built_in import PolicyReconciler
from decube.access.authorization.built_in_roles import built_in_metadata
from decube.access.authorization.kinds import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    ROLE_BINDINGS,
    ROLES,
)
from decube.access.authorization.types import (
    ClusterRole,
    ClusterRoleBinding,
    Role,
    RoleBinding,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt
from decube.kit.ids import RandomIds
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.objects.kind import Kind
    from decube.store.protocol import Store


class KubernetesPolicies(msgspec.Struct, frozen=True, rename="camel"):
    """The generated file `kubernetes_policies.json`. Its objects have no labels or annotations."""

    cluster_roles: tuple[ClusterRole, ...]
    roles: tuple[Role, ...]
    cluster_role_bindings: tuple[ClusterRoleBinding, ...]
    role_bindings: tuple[RoleBinding, ...]


def read_kubernetes_policies() -> KubernetesPolicies:
    """Read the policies. They are rarely needed, so they are not cached."""
    content = Path(__file__).with_name("kubernetes_policies.json").read_bytes()
    return msgspec.json.decode(content, type=KubernetesPolicies)


async def reconcile_kubernetes_policies(store: Store) -> None:
    """Create missing roles and bindings, and complete the others, like `EnsureRBACPolicy`."""
    policies, unreadable = read_kubernetes_policies(), UnreadableRows()
    by_kind: tuple[tuple[Kind[Any], Sequence[Any]], ...] = (
        (CLUSTER_ROLES, policies.cluster_roles),
        (ROLES, policies.roles),
        (CLUSTER_ROLE_BINDINGS, policies.cluster_role_bindings),
        (ROLE_BINDINGS, policies.role_bindings),
    )
    for kind, defaults in by_kind:
        desired = [
            msgspec.structs.replace(
                obj, metadata=built_in_metadata(obj.metadata.name, namespace=obj.metadata.namespace)
            )
            for obj in defaults
        ]
        objects = Objects(store, kind, unreadable, clock=SystemClock(), ids=RandomIds())
        with suppress(Corrupt):  # An unreadable row is reported, and fails alone.
            await PolicyReconciler(objects, desired).reconcile()
