"""Replaces a release's core: its modules can be imported, but its store and servers cannot run.

Only the gRPC client is today's. The tests of nodes need it to look into containerd.
"""

from __future__ import annotations

from typing import NoReturn

from compat_internals import reject

from decube._native import GrpcChannel, GrpcClient, GrpcError, GrpcStream, GrpcTask

__all__ = ["GrpcChannel", "GrpcClient", "GrpcError", "GrpcStream", "GrpcTask"]


class _Missing(type):
    def __call__(cls, *_arguments: object, **_options: object) -> NoReturn:
        reject(f"the core's {cls.__name__}")

    def __getattr__(cls, name: str) -> type:
        return __getattr__(name)


def __getattr__(name: str) -> type:
    if name.startswith("__"):
        raise AttributeError(name)
    return _Missing(name, (Exception,), {})  # Some names are used in `except`.
