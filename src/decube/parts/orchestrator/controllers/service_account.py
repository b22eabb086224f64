"""Fills Secrets of the type `kubernetes.io/service-account-token`, which have no end.

A Secret goes with its account. One that is newer than the account in the caches waits for it.
"""

from __future__ import annotations

import base64
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import Plan, Remove, change_of
from decube.parts.orchestrator.identity.account_tokens import legacy_token
from decube.parts.orchestrator.model.kinds import SECRETS, SERVICE_ACCOUNTS
from decube.parts.orchestrator.model.metadata import key_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

TYPE: Final = "kubernetes.io/service-account-token"
_NAME: Final = "kubernetes.io/service-account.name"
_UID: Final = "kubernetes.io/service-account.uid"
_NEW: Final = timedelta(seconds=10)
_AGAIN_S: Final = 1.0


class TokenSecrets:
    """Creates and deletes the tokens in Secrets. `authority` is the certificate of the API's CA."""

    kind = SECRETS
    uses: tuple[ResourceKind, ...] = (SERVICE_ACCOUNTS,)
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self, key: TokenKey, authority: str) -> None:
        self._key = key
        self._authority = authority

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the Secret, or those of an account."""
        if kind is self.kind:
            if _is_token(entry):
                yield kind.parse_key(entry.row.key)
            return
        namespace, _ = kind.parse_key(entry.row.key)
        for secret in world.entries_in(self.kind, namespace):
            if _is_token(secret):
                yield self.kind.parse_key(secret.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return what is missing in a Secret, or its deletion."""
        metadata = item["metadata"]
        annotations = metadata.get("annotations", {})
        if item.get("type") != TYPE or metadata.get("deletionTimestamp"):
            return Plan()
        namespace, name = key_of(item)
        account = world.get(SERVICE_ACCOUNTS, namespace, annotations.get(_NAME, ""))
        if account is None or annotations.get(_UID, uid_of(account)) != uid_of(account):
            if world.now - datetime.fromisoformat(metadata["creationTimestamp"]) < _NEW:
                return Plan(requeue_after_s=_AGAIN_S)
            return Plan([Remove(SECRETS, namespace, name, uid_of(item))])
        wanted = {"ca.crt": self._authority, "namespace": namespace}
        data = {key: base64.b64encode(text.encode()).decode() for key, text in wanted.items()}
        found = item.get("data", {})
        if not found.get("token"):
            token = legacy_token(self._key, account, name)
            data["token"] = base64.b64encode(token.encode()).decode()
        if data.items() <= found.items() and _UID in annotations:
            return Plan()

        def fill(secret: Object) -> Object:
            about = {**secret["metadata"].get("annotations", {}), _UID: uid_of(account)}
            complete = {**secret.get("data", {}), **data}
            return {
                **secret,
                "metadata": {**secret["metadata"], "annotations": about},
                "data": complete,
            }

        return Plan([change_of(item, fill)])


def _is_token(entry: Entry[ObjectView]) -> bool:
    return TYPE.encode() in entry.row.value
