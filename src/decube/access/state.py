"""The stored on/off state of access control, shared by all servers of a store.

/decube/access/control          {"is_on":true,"since":"2026-01-31T12:00:00Z","by":"ada",...}
/decube/access/server-secret    random, only while it is on

While the second key exists, the etcd port of an embedded store protects all keys below `/decube/`.
Only the process of the primary writes it (`server_secrets`). Servers of the same store know it from
their copy, and show it to the primary. A standby whose copy is older than the state has another
value or none, so the primary rejects what it forwards.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.ids import RandomIds
from decube.model.access_state import KEY, AccessState, decode_state
from decube.model.reserved_keys import (
    JOBS_SECRET_KEY,
    KUBERNETES_SECRET_KEY,
    SECRET_HEADER,
    SECRET_KEY,
    SECRETS_BY_STRENGTH,
)
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import Operation, Revision

READ: Final = RangeRequest(range=KeyRange(KEY), serializable=True)
KEPT_FILE: Final = "access.kept"
"""In the data directory: the rows of access control while restored data replaces them."""
_PROOF: Final = "decube-etcd-proof"
_READ_SECRETS: Final = tuple(
    RangeRequest(range=KeyRange(key), serializable=True) for key in SECRETS_BY_STRENGTH
)
_IDS: Final = RandomIds()
REQUIRED: Final = AccessState(is_on=True, by="access.required")
"""The state of a server with that setting, while the stored state is still off."""
DAMAGE: Final = (
    f"the row {KEY.decode()} is damaged, so access control is on: run `decube store repair`, or "
    "`decube access off` as an administrator"
)


async def read_state(store: Store) -> tuple[AccessState, Revision]:
    """Read whether access control is on, and the store's revision."""
    result = await store.range(READ)
    return decode_state(result.kvs[0].value if result.kvs else None), result.revision


async def read_latest_row(store: Store) -> tuple[AccessState, int, Revision]:
    """Read the state linearizably, with its mod revision (0 if absent) and the store's revision."""
    result = await store.range(RangeRequest(range=KeyRange(KEY)))
    if not result.kvs:
        return AccessState(), 0, result.revision
    return decode_state(result.kvs[0].value), result.kvs[0].mod_revision, result.revision


async def write_state(
    store: Store, state: AccessState, secrets: tuple[Operation, ...] = ()
) -> tuple[AccessState, Revision]:
    """Store whether access control is on, and return the stored state with its revision.

    The primary writes its `secrets` at the same time. For other writers it does so afterwards.
    """
    while True:
        old, mod_revision, _ = await read_latest_row(store)
        uid = old.uid if mod_revision else _IDS.request_id()
        generation = max(old.generation, state.generation) + 1
        new = msgspec.structs.replace(state, uid=uid, generation=generation)
        put, unchanged = Put(KEY, msgspec.json.encode(new)), has_revision(KEY, mod_revision)
        write = Txn(compares=(unchanged,), success=(put, *secrets), beyond_quota=True)
        result = await store.txn(write)
        if result.succeeded:
            return new, result.revision


def new_secrets(
    state: AccessState, *, has_objects: bool = False, has_jobs: bool = False
) -> tuple[Operation, ...]:
    """Return the store operations that set the server-to-server secrets for an on/off state.

    `has_objects` also replaces the secret for Kubernetes objects, `has_jobs` the secret for jobs.
    """
    secret = new_secret(SECRET_KEY) if state.is_on else Delete(KeyRange(SECRET_KEY))
    others = {KUBERNETES_SECRET_KEY: has_objects, JOBS_SECRET_KEY: has_jobs}
    return (secret, *(new_secret(key) for key, is_needed in others.items() if is_needed))


def new_secret(key: bytes) -> Put:
    """Return a `Put` of a random secret."""
    return Put(key, _IDS.token().encode())


async def server_metadata(own: Store, proof: str | None = None) -> tuple[tuple[str, str], ...]:
    """Return the gRPC metadata of a standby's calls to its primary: its copy of the secret.

    `proof` is the one for a store with etcd's users, who may have written the secret.
    """
    proofs = ((_PROOF, proof),) if proof else ()
    for request in _READ_SECRETS:
        if rows := (await own.range(request)).kvs:
            return ((SECRET_HEADER, rows[0].value.decode()), *proofs)
    return proofs
