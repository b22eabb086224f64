"""What the server and the process that evaluates rules send each other.

Each message has its length before it, as 4 bytes.
"""

from __future__ import annotations

from typing import IO, Any, Final

import msgspec

from decube.parts.orchestrator.registry.cel.object_literals import Wanted

_LENGTH_BYTES: Final = 4
Outline = dict[str, dict[str, str]]
"""The fields of structs with their types; see `type_outlines`."""
ROOT: Final = "root"
MOMENT: Final = 1
DURATION: Final = 2


def time_of(kind: int, nanoseconds: int) -> msgspec.msgpack.Ext:
    """Return a `MOMENT`, since 1970, or a `DURATION` for a value."""
    return msgspec.msgpack.Ext(kind, str(nanoseconds).encode())


class Rule(msgspec.Struct, frozen=True, array_like=True):
    """An expression that must be true, and one for the message if it is not."""

    expression: str
    message: str = ""


class Subject(msgspec.Struct, frozen=True, array_like=True):
    """A value with its rules. `old` is a list with the old value, empty if there is none."""

    rules: tuple[Rule, ...]
    value: Any = None
    old: tuple[Any, ...] = ()


class Request(msgspec.Struct, frozen=True, tag=True):
    """Values to check. `is_new`: the expressions are only compiled."""

    subjects: tuple[Subject, ...]
    is_new: bool = False


class Fault(msgspec.Struct, frozen=True, array_like=True):
    """A rule that is broken or has an `error`. `place` has the numbers of subject and rule."""

    place: tuple[int, int]
    message: str = ""
    error: str = ""


class Evaluation(msgspec.Struct, frozen=True, tag=True):
    """Expressions about a request, whose values are the answer.

    `data` has the variables. `variables` are further ones, each with its expression, that are in
    the variable of this name. `is_new`: the expressions are only compiled. `wanted` is the type of
    expressions that change an object.
    """

    expressions: tuple[str, ...]
    data: dict[str, Any] = {}
    variables: tuple[tuple[str, str], ...] = ()
    is_new: bool = False
    wanted: Wanted = ""


class TypeCheck(msgspec.Struct, frozen=True, tag=True):
    """Expressions of a policy to compile with the types of the variables `object` and `params`."""

    expressions: tuple[str, ...]
    outlines: dict[str, Outline]


class Result(msgspec.Struct, frozen=True, array_like=True):
    """The value of an expression, or why it has none."""

    value: Any = None
    error: str = ""


_ENCODER: Final = msgspec.msgpack.Encoder()
RESULTS: Final = msgspec.msgpack.Decoder(tuple[Result, ...])
FAULTS: Final = msgspec.msgpack.Decoder(tuple[Fault, ...])


def send(stream: IO[bytes], message: object) -> None:
    """Write a message."""
    text = _ENCODER.encode(message)
    stream.write(len(text).to_bytes(_LENGTH_BYTES, "big") + text)
    stream.flush()


def receive(stream: IO[bytes]) -> bytes:
    """Read a message, b"" at the end of the stream."""
    length = int.from_bytes(stream.read(_LENGTH_BYTES), "big")
    text = stream.read(length)
    return text if len(text) == length else b""
