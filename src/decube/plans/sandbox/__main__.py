"""The child process of `decube.plans.process`."""

from __future__ import annotations

import logging
import os
import sys
from typing import TYPE_CHECKING

import msgspec
import structlog

from decube.kit.errors import Invalid
from decube.plans.process import SandboxResult
from decube.plans.sandbox.forks import ProcessLimits, describe_failure
from decube.plans.sandbox.planner import make_plan
from decube.plans.sandbox.virtual_time import VirtualTimeLoop
from decube.plans.types import PlanRequest, SandboxLimits

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

_LINES_PER_CHECK = 1000


def main() -> None:
    """Read a request from the standard input, and write its result to the standard output."""
    output = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # for logs
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    limits = ProcessLimits(msgspec.json.decode(sys.stdin.buffer.readline(), type=SandboxLimits))
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=PlanRequest)
    loop = VirtualTimeLoop(limits.check_memory, allows_connections=request.calls_webhooks)
    try:
        result = SandboxResult(report=make_plan(loop, request, _lines(sys.stdin.buffer, limits)))
    except Invalid as error:
        result = SandboxResult(invalid=error.message)
    except Exception as error:  # noqa: BLE001 - the server reports it
        result = SandboxResult(failure=describe_failure(error))
    output.write(msgspec.json.encode(result))
    output.flush()
    os._exit(0)  # Ending all tasks and freeing all objects would only take time.


def _lines(stream: BinaryIO, limits: ProcessLimits) -> Iterator[bytes]:
    for count, line in enumerate(stream):
        if not count % _LINES_PER_CHECK:
            limits.check_memory()
        yield line


if __name__ == "__main__":
    main()
