"""Removes grants to everybody from a store that the orchestrator uses for the first time.

Until then, all clients could write roles and bindings, which had no effect. A binding for a named
user stays harmless, because only the owner can now give that user a credential. One for anonymous
clients, all users or all service accounts would open the Kubernetes API at once. So these subjects
are removed, and the built-in roles that they have are reset. The log names each change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.access.authorization.built_in_roles import BUILT_IN_BINDINGS, BUILT_IN_ROLES
from decube.access.authorization.kinds import CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS
from decube.access.guarded_mode import has_namespaces
from decube.access.users import ADMINISTRATORS, ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED
from decube.model.names import Namespace
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from decube.access.authorization.types import AnyBinding, Subject
    from decube.objects.kind import Kind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_EVERYBODY: Final = (ANONYMOUS.name, UNAUTHENTICATED, AUTHENTICATED, "system:serviceaccounts")
_BUILT_IN_GRANTS: Final = frozenset(
    (binding.role_ref, subject.key())
    for binding in BUILT_IN_BINDINGS
    for subject in binding.subjects or ()
)
_ROLES_OF_EVERYBODY: Final = frozenset(
    role.name for role, subject in _BUILT_IN_GRANTS if subject != f"group {ADMINISTRATORS}"
)
_log = structlog.get_logger("decube.access")


async def remove_planted_grants(store: Store) -> None:
    """Remove grants to everybody, unless the orchestrator has already used this store."""
    if await has_namespaces(store):
        return
    for kind in (CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS):
        for row in (await store.range(RangeRequest(range=kind.scope()))).kvs:
            await _remove_subjects(store, kind, row)
    for role in BUILT_IN_ROLES:
        if role.metadata.name not in _ROLES_OF_EVERYBODY:
            continue
        key = KeyRange(CLUSTER_ROLES.key(Namespace(""), role.metadata.name))
        for row in (await store.range(RangeRequest(range=key))).kvs:
            stored = _decode_or_none(CLUSTER_ROLES, row)
            if stored and (stored.rules != role.rules or stored.aggregation_rule):
                await store.txn(Txn(success=(Delete(key),)))  # the authorizer creates it again
                _log.warning("a role of all users is reset", role=role.metadata.name)


async def _remove_subjects(store: Store, kind: Kind[Any], row: KeyValue) -> None:
    binding: AnyBinding | None = _decode_or_none(kind, row)
    if binding is None:
        return
    subjects = binding.subjects or ()
    removed = [subject.name for subject in subjects if _grants_to_everybody(binding, subject)]
    if not removed:
        return
    kept = [subject for subject in subjects if not _grants_to_everybody(binding, subject)]
    changed = msgspec.json.encode({**msgspec.json.decode(row.value), "subjects": kept})
    await store.txn(Txn(success=(Put(row.key, changed) if kept else Delete(KeyRange(row.key)),)))
    _log.warning(
        "a grant is removed, because every client could write it before the orchestrator started",
        binding=kind.short_key(row.key),
        role=binding.role_ref.name,
        subjects=removed,
        hint="if it is intended, `decube access grant` creates it again",
    )


def _grants_to_everybody(binding: AnyBinding, subject: Subject) -> bool:
    is_broad = subject.name.startswith(_EVERYBODY)
    return is_broad and (binding.role_ref, subject.key()) not in _BUILT_IN_GRANTS


def _decode_or_none(kind: Kind[Any], row: KeyValue) -> Any:  # noqa: ANN401 - an object of the kind
    """Decode a stored RBAC object; None for an unreadable one, which grants nothing."""
    try:
        return msgspec.json.decode(row.value, type=kind.type)
    except msgspec.DecodeError:
        return None
