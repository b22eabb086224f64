"""Errors and delays on request: a file names calls of the CRI, and can change at any time.

RunPodSandbox: {message: no address is left}      # fails
PullImage: {seconds: 5}                           # is slow
StartContainer: {code: UNAVAILABLE, times: 2}     # fails twice
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import grpc
import msgspec
import structlog

from decube.kit.errors import DecubeError, mapping_of

if TYPE_CHECKING:
    from pathlib import Path

_log = structlog.get_logger("decube.runtime")


class Fault(msgspec.Struct, forbid_unknown_fields=True):
    """What a call does instead of its work, or before it. 0 `times` means always."""

    seconds: float = 0.0
    code: str = ""
    message: str = ""
    times: int = 0


class Faults:
    """The faults of a file, read again when it has changed."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._version: object = None
        self._wanted: dict[str, Fault] = {}
        self._done: dict[str, int] = {}

    def next(self, call: str) -> Fault | None:
        """Return the fault of a call, None if there is none."""
        if self._file is not None:
            self._refresh(self._file)
        found = self._wanted.get(call)
        if found is None or (found.times and self._done.get(call, 0) >= found.times):
            return None
        self._done[call] = self._done.get(call, 0) + 1
        return found

    def _refresh(self, file: Path) -> None:
        try:
            about = file.stat()
            version = (about.st_mtime_ns, about.st_ino, about.st_size)
            if version == self._version:
                return
            self._version = version
            self._done.clear()
            self._wanted = msgspec.yaml.decode(file.read_bytes() or b"{}", type=dict[str, Fault])
        except FileNotFoundError:
            self._wanted = {}
        except (OSError, msgspec.DecodeError) as error:
            _log.warning("the faults cannot be read", file=str(file), error=str(error))


class Answering(grpc.aio.ServerInterceptor):
    """Applies faults, and turns errors into statuses of gRPC."""

    def __init__(self, faults: Faults) -> None:
        self._faults = faults

    async def intercept_service(self, continuation: Any, details: Any) -> Any:  # noqa: ANN401
        """Return the handler of a call, with its fault."""
        handler = await continuation(details)
        if handler is None or handler.unary_unary is None:
            return handler
        name, work = details.method.rpartition("/")[2], handler.unary_unary

        async def answer(request: Any, context: Any) -> Any:  # noqa: ANN401
            if (fault := self._faults.next(name)) is not None:
                await asyncio.sleep(fault.seconds)
                if fault.code or fault.message:
                    code = grpc.StatusCode[fault.code or "UNKNOWN"]
                    await context.abort(code, fault.message or f"{name} fails on request")
            try:
                return await work(request, context)
            except DecubeError as error:
                code = grpc.StatusCode[mapping_of(error).grpc_code]
                await context.abort(code, error.message)

        return grpc.unary_unary_rpc_method_handler(
            answer, handler.request_deserializer, handler.response_serializer
        )
