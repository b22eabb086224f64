"""Plans which credentials and RBAC bindings stay valid after a backup is restored. Does no IO.

    deleted since the backup       after the restore
    service account, pod, Secret   is back, but its old tokens stay revoked (`revocations`)
    node                           stays deleted with its pods, whose Secrets it could read
    join token                     stays deleted; all are deleted unless every later write is known

A restore over an existing store keeps the current roles and bindings. Those of a namespace that the
restore removes are deleted, so that they do not apply to a later namespace of the same name.
"""

from __future__ import annotations

import hashlib
import math
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.narrowing import RBAC
from decube.access.recovery import describe
from decube.apiserver.identity.namespace_recovery import narrow_namespace
from decube.apiserver.identity.revocations import REVOCATIONS, token_revocation_storage_key
from decube.kit.crypto.encryption import Encryption, UnknownSecret, UnreadableValue
from decube.kube.namespaces import SYSTEM_NAMESPACES
from decube.kube.service_accounts import TOKEN_SECRET_TYPE
from decube.model.recovery import (
    RecoveryPlan,
    Rollback,
    decode_object,
    key_suffix,
    rows_with_prefix,
)
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping


_CORE: Final = f"{ROOT}kubernetes/core/".encode()
_NAMESPACES: Final = _CORE + b"namespaces/"
_NODES: Final = _CORE + b"nodes/"
_ACCOUNTS: Final = _CORE + b"serviceaccounts/"
_SECRETS: Final = _CORE + b"secrets/"
_JOIN_TOKENS: Final = _SECRETS + b"kube-system/node-token-"
_POD_RANGES: Final = f"{ROOT}kubernetes/reserved/pod-ranges/".encode()
PODS: Final = f"{ROOT}pods/".encode()
SYSTEM_NAMESPACE: Final = _NAMESPACES + b"kube-system"
"""Exists in each store on which the orchestrator ran. Its uid identifies the cluster."""
SUMMARIZED: Final = (_NODES, _SECRETS, _ACCOUNTS, PODS)
"""The prefixes of the rows that the plan reads only in the reduced form that it compares."""
PREFIXES: Final = (REVOCATIONS, _POD_RANGES, _NAMESPACES, *SUMMARIZED)


class _PartialObjectMeta(msgspec.Struct):
    uid: str = ""


class _PartialPodSpec(msgspec.Struct, rename="camel"):
    node_name: str = ""


class _ServiceAccountTokenSecretData(msgspec.Struct):
    token: str = ""


class _PartialTokenBoundObject(msgspec.Struct):
    metadata: _PartialObjectMeta = msgspec.field(default_factory=_PartialObjectMeta)
    spec: _PartialPodSpec | None = None
    type: str = ""
    data: _ServiceAccountTokenSecretData | None = None
    encrypted: str = ""


class _TokenBoundObjectFingerprint(msgspec.Struct, array_like=True):
    """Identifies a ServiceAccount, Secret, Pod or Node, to detect if it changed since a backup."""

    identity: str
    node: str = ""
    is_token: bool = False
    is_readable: bool = True


_OBJECTS: Final = msgspec.json.Decoder(_PartialTokenBoundObject)
_SUMMARIES: Final = msgspec.json.Decoder(_TokenBoundObjectFingerprint)


def fingerprint_token_bound_object(
    key: bytes, value: bytes, encryption: Encryption | None
) -> bytes:
    """Encode an object's UID, node name and token hash, to detect changes since an etcd backup."""
    try:
        stored = _OBJECTS.decode(value)
        if stored.encrypted and encryption is not None:
            stored = _OBJECTS.decode(encryption.decrypt(stored.encrypted, "secret", key))
    except msgspec.DecodeError, UnicodeDecodeError, UnknownSecret, UnreadableValue:
        stored = _PartialTokenBoundObject()
    identity, is_token = stored.metadata.uid, stored.type == TOKEN_SECRET_TYPE
    if is_token and stored.data is not None:
        identity += hashlib.sha256(stored.data.token.encode()).hexdigest()
    node = stored.spec.node_name if stored.spec is not None else ""
    identity = identity or hashlib.sha256(value).hexdigest()
    return msgspec.json.encode(
        _TokenBoundObjectFingerprint(identity, node, is_token, bool(stored.metadata.uid))
    )


def plan_post_restore_auth_cleanup(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Plan revoking the credentials and deleting the orphaned RBAC that an etcd restore revives."""
    restored, later = rollback.restored, rollback.later or {}
    # In another cluster, or an emptied store, an absent object was never revoked.
    is_related = SYSTEM_NAMESPACE in later and _is_same_namespace(SYSTEM_NAMESPACE, restored, later)
    _plan_keeping_token_revocations(rollback, plan)
    for key in rows_with_prefix(_JOIN_TOKENS, restored):
        if not (is_related and rollback.is_complete and key in later):
            plan.writes[key] = None
            message = "is deleted: `decube nodes token create` creates a new one"
            plan.report("join-token", key_suffix(key, _JOIN_TOKENS), "revoked", message)
    if is_related:
        _plan_deleting_nodes_revived_by_restore(restored, later, plan)
        _plan_revoking_tokens_revived_by_restore(rollback, later, plan)
        _plan_keeping_namespace_limits(restored, later, plan)
    if rollback.is_complete:
        _plan_orphaned_rbac_removal(restored, later, plan)
        return
    for prefix, kind in ((_NODES, "node"), (_SECRETS, "secret")):
        for key, value in rows_with_prefix(prefix, restored).items():
            is_credential = prefix == _NODES or _SUMMARIES.decode(value).is_token
            if (
                is_credential
                and key not in plan.writes
                and not plan.writes.get(token_revocation_storage_key(key))
            ):
                credential = "certificate" if prefix == _NODES else "token"
                plan.report(kind, key_suffix(key, prefix), "valid", f"its {credential} is valid")


def plan_revoking_all_service_account_tokens(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Add the revocation of all service account tokens to the plan of a backup restore."""
    for key in rows_with_prefix(_ACCOUNTS, rollback.restored):
        _plan_revoking_bound_tokens(key, rollback, plan)
    plan.consequences = [
        consequence
        for consequence in plan.consequences
        if (consequence.kind, consequence.outcome) != ("secret", "valid")
    ]


def _summarize(key: bytes, value: bytes) -> _TokenBoundObjectFingerprint:
    return _SUMMARIES.decode(fingerprint_token_bound_object(key, value, None))


def _is_same_namespace(
    key: bytes, restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes]
) -> bool:
    return key in restored and _summarize(key, restored[key]) == _summarize(key, later[key])


def _plan_keeping_namespace_limits(
    restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes], plan: RecoveryPlan
) -> None:
    for key, value in rows_with_prefix(_NAMESPACES, restored).items():
        if key in later and (narrowed := narrow_namespace(value, later[key])):
            plan.writes[key] = narrowed
            message = "keeps its later Pod Security level and its team's host names and exceptions"
            plan.report("namespace", key_suffix(key, _NAMESPACES), "revoked", message)


def _plan_keeping_token_revocations(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Keep revoked service account tokens revoked after an etcd restore, if their object exists."""
    records = rows_with_prefix(REVOCATIONS, rollback.restored) | rows_with_prefix(
        REVOCATIONS, rollback.later
    )
    for key, value in records.items():
        exists = ROOT.encode() + key.removeprefix(REVOCATIONS) in rollback.restored
        plan.writes[key] = value if exists else None


def _plan_deleting_nodes_revived_by_restore(
    restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes], plan: RecoveryPlan
) -> None:
    deleted = {
        key_suffix(key, _NODES) for key in rows_with_prefix(_NODES, restored) if key not in later
    }
    for name in sorted(deleted):
        plan.writes[_NODES + name.encode()] = None
        plan.report("node", name, "revoked", "was deleted since, and stays deleted with its pods")
    for key, value in rows_with_prefix(PODS, restored if deleted else None).items():
        if _SUMMARIES.decode(value).node in deleted:
            plan.writes[key] = None
    for key, holder in rows_with_prefix(_POD_RANGES, restored).items():
        if holder.decode(errors="replace") in deleted:
            plan.writes[key] = None
    for key in sorted(rows_with_prefix(_NODES, later).keys() - restored.keys()):
        message = "has joined since the snapshot: its agent registers it again"
        plan.report("node", key_suffix(key, _NODES), "removed", message)


def _plan_revoking_tokens_revived_by_restore(
    rollback: Rollback, later: Mapping[bytes, bytes], plan: RecoveryPlan
) -> None:
    for prefix in (_ACCOUNTS, _SECRETS, PODS, _NODES):
        for key, value in rows_with_prefix(prefix, rollback.restored).items():
            restored = _SUMMARIES.decode(value)
            is_same = key in later and _SUMMARIES.decode(later[key]).identity == restored.identity
            if is_same or key in plan.writes:
                continue
            _plan_revoking_bound_tokens(key, rollback, plan)
            if prefix == _ACCOUNTS:
                message = "is back, but its earlier tokens stay revoked"
                plan.report("serviceaccount", key_suffix(key, prefix), "revoked", message)
            elif restored.is_token:
                message = "its token stays revoked: create the Secret again for a new one"
                plan.report("secret", key_suffix(key, prefix), "revoked", message)


def _plan_revoking_bound_tokens(key: bytes, rollback: Rollback, plan: RecoveryPlan) -> None:
    # The `iat` claim has a resolution of one second.
    plan.not_before_s = math.floor(rollback.now.timestamp()) + 1
    plan.writes[token_revocation_storage_key(key)] = b"%d" % plan.not_before_s


def _plan_orphaned_rbac_removal(
    restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes], plan: RecoveryPlan
) -> None:
    """Plan removing RBAC roles, bindings and subjects of deleted or recreated namespaces."""
    removed = {
        key_suffix(key, _NAMESPACES)
        for key, value in rows_with_prefix(_NAMESPACES, later).items()
        # An unreadable row is not another namespace: the restore repairs it.
        if key not in restored
        or (not _is_same_namespace(key, restored, later) and _summarize(key, value).is_readable)
    }.difference(SYSTEM_NAMESPACES)
    for key, value in rows_with_prefix(RBAC, later if removed else None).items():
        kind, name = describe(key)
        namespace = name.partition("/")[0] if kind in ("role", "rolebinding") else ""
        if namespace in removed:
            plan.writes[key] = None
            plan.report(kind, name, "removed", f"the snapshot lacks its namespace {namespace}")
            continue
        binding = decode_object(value)
        subjects = binding["subjects"] if isinstance(binding.get("subjects"), list) else []
        kept = [
            subject
            for subject in subjects
            if _service_account_subject_namespace(subject) not in removed
        ]
        if kept != subjects:
            plan.writes[key] = msgspec.json.encode({**binding, "subjects": kept})
            message = "loses the service accounts of namespaces that the snapshot lacks"
            plan.report(kind, name, "revoked", message)


def _service_account_subject_namespace(subject: object) -> str:
    """Return the namespace of the service accounts that an RBAC subject names, or ""."""
    match subject:
        case {"kind": "ServiceAccount", "namespace": str(namespace)}:
            return namespace
        case {"name": str(name)} if name.startswith(
            ("system:serviceaccount:", "system:serviceaccounts:")
        ):
            return name.split(":")[2]
        case _:
            return ""
