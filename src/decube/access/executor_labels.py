"""The labels that tokens grant to executors, each reserved by a key of its own.

    /decube/access/executor-labels/env=production

No executor can claim a reserved label. The key outlasts the tokens: otherwise the revocation of a
leaked one would open its label, and the secrets of its jobs, to all executors.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.access.authentication.bearer_tokens.types import TOKENS, Token, validate_granted_labels
from decube.kit.errors import Conflict, NotFound
from decube.model.labels import validate_labels
from decube.model.namespace_grants import GRANT_PREFIX, served_namespaces
from decube.objects.kind import ROOT
from decube.store.pages import read_all
from decube.store.row_format import RAW
from decube.store.table import Table, commit
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authentication.bearer_tokens.service import BearerTokens
    from decube.store.protocol import Store

RESERVED_LABELS: Final = f"{ROOT}access/executor-labels/".encode()
_RESERVATIONS: Final = Table(RESERVED_LABELS, RAW, "reserved labels")


def reservation_key(key: str, value: str) -> bytes:
    """Return the store key that reserves a label."""
    return _RESERVATIONS.row(f"{key}={value}").key


async def reserve_labels(store: Store, labels: Mapping[str, str]) -> None:
    """Reserve labels, before the token that grants them exists. Raises `Invalid`."""
    validate_granted_labels(labels)
    if labels:
        rows = (_RESERVATIONS.row(f"{key}={value}") for key, value in labels.items())
        await commit(store, *(row.overwriting(b"{}") for row in rows))


async def read_reserved_labels(store: Store) -> dict[str, list[Token]]:
    """Return each reserved label as `KEY=VALUE`, with the tokens that grant it."""
    reserved: dict[str, list[Token]] = {
        row.key.removeprefix(RESERVED_LABELS).decode(errors="replace"): []
        async for row in read_all(store, KeyRange.prefix(RESERVED_LABELS))
    }
    async for row in read_all(store, TOKENS.scope()):
        with suppress(msgspec.DecodeError, UnicodeDecodeError):  # such a row identifies nobody
            token = msgspec.json.decode(row.value, type=Token)
            for key, value in token.spec.executor_labels.items():
                reserved.get(f"{key}={value}", []).append(token)
    return reserved


async def withdraw_namespace(tokens: BearerTokens, store: Store, namespace: str) -> None:
    """Take a deleted namespace from all executors, so that they do not serve its successor.

    A token for no other namespace is revoked, because it would be one for global jobs otherwise.
    """
    grant = GRANT_PREFIX + namespace

    def without_grant(token: Token) -> Token:
        labels = {key: value for key, value in token.spec.executor_labels.items() if key != grant}
        return replace(token, spec=replace(token.spec, executor_labels=labels))

    for token in (await read_reserved_labels(store)).get(f"{grant}=true", ()):
        if served_namespaces(token.spec.executor_labels) == [namespace]:
            await tokens.revoke(token.metadata.name)
        else:
            with suppress(NotFound):
                await tokens.objects.update("", token.metadata.name, without_grant)
    await _RESERVATIONS.row(f"{grant}=true").discard(store)


async def release_label(store: Store, key: str, value: str) -> bool:
    """Let all executors claim a label again, and return whether it was reserved.

    Raises `Invalid`, and `Conflict` while a token grants it.
    """
    validate_labels({key: value}, "label")
    if tokens := (await read_reserved_labels(store)).get(f"{key}={value}"):
        ids = " ".join(token.metadata.name for token in tokens)
        raise Conflict(
            f"tokens still grant the label {key}={value}",
            hint=f"`decube access tokens revoke {ids}` revokes them",
        )
    return await _RESERVATIONS.row(f"{key}={value}").discard(store)
