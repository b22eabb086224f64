"""Warns that access control cannot protect DeCube's keys on an external etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import DecubeError
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.store.remote import RemoteStore

_PROTECT: Final = (
    "DeCube cannot protect an external etcd: its own users can read and change all objects, tokens"
    " and roles below /decube/. Give only DeCube and administrators access to these keys."
)
_OPEN: Final = (
    "access control has no effect for those who reach the etcd below this server: clients without a"
    " user or certificate can read and change all objects, tokens and roles there. Run"
    " `etcdctl auth enable` with a user for DeCube (store.username and store.password), or start"
    " etcd with --client-cert-auth and set store.cert_file."
)
_OBJECTS: Final = RangeRequest(range=KeyRange.prefix(b"/decube/"), limit=1, count_only=True)


async def exposure_warning(store: RemoteStore) -> str:
    """Return the warning to show when access control is turned on over this etcd."""
    return _OPEN if await is_open(store) else _PROTECT


async def is_open(store: RemoteStore) -> bool:
    """Return whether a client without a user and certificate can read keys below `/decube/`."""
    anonymous = store.as_anonymous()
    try:
        await anonymous.range(_OBJECTS)
    except DecubeError:
        return False
    finally:
        await anonymous.close()
    return True
