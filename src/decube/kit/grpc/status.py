"""The status of a failed gRPC call."""

from __future__ import annotations

from enum import IntEnum


class StatusCode(IntEnum):
    """The status codes of gRPC, except OK."""

    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RpcError(Exception):
    """A failed call. `maybe_sent` is false only if the server has certainly not processed it."""

    def __init__(self, code: int, message: str, *, maybe_sent: bool = True) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.maybe_sent = maybe_sent

    @property
    def reason(self) -> str:
        """The message, or without one the name of the code."""
        names = (code.name for code in StatusCode if code == self.code)
        return self.message or next(names, StatusCode.UNKNOWN.name)
