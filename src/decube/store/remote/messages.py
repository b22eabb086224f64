"""etcd's generated messages, which are imported when the first one is used.

Ranges and transactions need none, and protobuf's runtime would be a sixth of `decube kv get`.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.pb.etcd.rpc_pb2 import *  # noqa: F403 - this module stands for that one
else:

    @cache
    def __getattr__(name: str) -> object:
        if name.startswith("_"):  # such as `__path__`, for which Python asks
            raise AttributeError(name)
        from decube.pb.etcd import rpc_pb2  # noqa: PLC0415 - see above

        return getattr(rpc_pb2, name)
