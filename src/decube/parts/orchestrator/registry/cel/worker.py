"""The process that evaluates rules in CEL.

No static check finds all expressions that take too long or need too much memory. So they run in a
process of their own, with a limit of processor time for each request and a limit of memory. The
system ends the process beyond these, and the server starts another one.
"""

from __future__ import annotations

import re
import resource
import select
import signal
import sys
from typing import TYPE_CHECKING, Any, Final

import msgspec
from cel_expr_python import cel
from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from decube.parts.orchestrator.registry.cel.environment import REQUEST, compiled
from decube.parts.orchestrator.registry.cel.object_literals import rewritten
from decube.parts.orchestrator.registry.cel.protocol import (
    MOMENT,
    Evaluation,
    Fault,
    Request,
    Result,
    TypeCheck,
    receive,
    send,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.registry.cel.object_literals import Wanted

_PROCESSOR_S: Final = 1.0
_MEMORY_BYTES: Final = 2 << 30
_IDLE_S: Final = 60.0
_OBJECT: Final = ("self", "oldSelf", "hasOldSelf")
_VARIABLE: Final = re.compile(r"\bvariables\s*\.\s*\??(\w+)")


def main() -> None:
    """Answer requests until the server ends, or has none for a while."""
    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY_BYTES, _MEMORY_BYTES))
    decoder = msgspec.msgpack.Decoder(Request | Evaluation | TypeCheck, ext_hook=_time)
    requests, answers = sys.stdin.buffer, sys.stdout.buffer
    while select.select([requests], [], [], _IDLE_S)[0] and (text := receive(requests)):
        signal.setitimer(signal.ITIMER_PROF, _PROCESSOR_S)
        found = tuple(_answer(decoder.decode(text)))
        signal.setitimer(signal.ITIMER_PROF, 0)
        send(answers, found)


def _answer(request: Request | Evaluation | TypeCheck) -> Iterator[Fault] | Iterator[Result]:
    if isinstance(request, Evaluation):
        return _results(request)
    if isinstance(request, Request):
        return _faults(request)
    # Few policies are new, and protobuf needs memory.
    from decube.parts.orchestrator.registry.cel.type_checker import type_faults  # noqa: PLC0415

    return type_faults(request)


def _time(kind: int, data: memoryview) -> Timestamp | Duration:
    """Return a time as CEL knows it."""
    found = Timestamp() if kind == MOMENT else Duration()
    found.FromNanoseconds(int(bytes(data)))
    return found


def _faults(request: Request) -> Iterator[Fault]:
    for number, subject in enumerate(request.subjects):
        old = subject.old[0] if subject.old else None
        data = {"self": subject.value, "oldSelf": old, "hasOldSelf": bool(subject.old)}
        for place, rule in enumerate(subject.rules):
            try:
                found = compiled(rule.expression, _OBJECT)
                message = compiled(rule.message, _OBJECT) if rule.message else None
                if request.is_new:
                    continue
                result = found.eval(data=data)
            except RuntimeError as error:
                yield Fault((number, place), error=str(error))
                continue
            if result.type() == cel.Type.ERROR:
                yield Fault((number, place), error=str(result.plain_value()))
            elif result.plain_value() is not True:
                text = message.eval(data=data).plain_value() if message else ""
                yield Fault((number, place), text if isinstance(text, str) else "")


def _results(evaluation: Evaluation) -> Iterator[Result]:
    if evaluation.is_new:
        wanted = evaluation.wanted
        yield from (_compilation(expression, wanted) for expression in evaluation.expressions)
        return
    values: dict[str, Any] = {}
    data, failures = {**evaluation.data, "variables": values}, {}
    for name, expression in _used(evaluation):
        value, error = _value(expression, data)
        if error:
            failures[name] = error
        else:
            values[name] = value
    for expression in evaluation.expressions:
        text = rewritten(expression) if evaluation.wanted else expression
        value, error = _value(text, data)
        # A variable without a value is missing, which matters only if the expression reads it.
        causes = [failures[name] for name in _VARIABLE.findall(expression) if name in failures]
        yield Result(error=(causes or [error])[0]) if error else Result(_plain(value))


def _used(evaluation: Evaluation) -> list[tuple[str, str]]:
    """Return the variables that expressions need. Each can use those before it."""
    wanted = {name for text in evaluation.expressions for name in _VARIABLE.findall(text)}
    found = []
    for name, expression in reversed(evaluation.variables):
        if name in wanted:
            wanted.update(_VARIABLE.findall(expression))
            found.append((name, expression))
    return found[::-1]


def _compilation(expression: str, wanted: Wanted) -> Result:
    """Return why an expression cannot be compiled, or does not have the type that is wanted."""
    text = rewritten(expression, is_checked=True) if wanted else expression
    try:
        kind = str(compiled(text, REQUEST, has_types=bool(wanted)).return_type())
    except RuntimeError as error:
        return Result(error=f"compilation failed: {error}")
    found = re.sub(r"[A-Z]{3,}(?=[<>,]|$)", lambda one: one[0].lower(), kind)
    found = found.replace("<", "(").replace(">", ")")
    if wanted and found != wanted:
        return Result(error=f"must evaluate to {wanted} but got {found}")
    return Result()


def _value(expression: str, data: dict[str, Any]) -> tuple[Any, str]:
    """Return the value of an expression, or its error."""
    try:
        found = compiled(expression, REQUEST).eval(data=data)
        value = found.plain_value()
    except RuntimeError as error:
        return None, str(error)
    return (None, str(value)) if found.type() == cel.Type.ERROR else (value, "")


def _plain(value: Any) -> Any:  # noqa: ANN401 - any value of CEL
    """Return a value as JSON has it."""
    if isinstance(value, dict):
        return {str(name): _plain(one) for name, one in value.items()}
    if isinstance(value, list):
        return [_plain(one) for one in value]
    return value if value is None or isinstance(value, (str, int, float, bool)) else str(value)


if __name__ == "__main__":
    main()
