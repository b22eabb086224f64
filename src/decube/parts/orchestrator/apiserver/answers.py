"""Answers: JSON, or the `Status` of a refusal."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence

    from decube.parts.orchestrator.model.errors import StatusError

    Headers = list[tuple[bytes, bytes]]

_JSON: Final = b"application/json"
_WARNINGS_MAX: Final = 80
"""Python's HTTP client fails at 100 header fields."""
_WARNINGS_CHARACTERS_MAX: Final = 4096
_WARNING_CHARACTERS_MAX: Final = 256


class Answer:
    """A complete response."""

    __slots__ = ("body", "headers", "status")

    def __init__(
        self, status: int, body: bytes, content_type: bytes = _JSON, headers: Headers | None = None
    ) -> None:
        self.status = status
        self.body = body
        self.headers = [
            (b"content-type", content_type),
            (b"content-length", b"%d" % len(body)),
            *(headers or ()),
        ]


class Pieces(NamedTuple):
    """A response that is sent while it is made. An endless one ends with the server."""

    content: AsyncGenerator[bytes]
    is_endless: bool = False
    warnings: Sequence[str] = ()


class Stream(NamedTuple):
    """A response that a function makes. It gets the scope of the request, and `send`."""

    run: Callable[[dict[str, Any], Callable[[dict[str, Any]], Awaitable[None]]], Awaitable[None]]


def json_answer(value: Any, status: int = 200) -> Answer:  # noqa: ANN401 - any JSON
    """Return a value as JSON."""
    return Answer(status, msgspec.json.encode(value))


def refusal(error: StatusError) -> Answer:
    """Return the answer to a refused request."""
    answer = json_answer(error.status(), error.code)
    if (wait_s := error.details.get("retryAfterSeconds")) is not None:
        answer.headers.append((b"retry-after", b"%d" % wait_s))
    return answer


def error_event(error: StatusError) -> bytes:
    """Return the last line of a watch that fails."""
    return msgspec.json.encode({"type": "ERROR", "object": error.status()}) + b"\n"


def with_warnings(answer: Answer, warnings: Iterable[str]) -> Answer:
    """Add texts that clients show."""
    answer.headers += warning_headers(warnings)
    return answer


def warning_headers(warnings: Iterable[str]) -> Headers:
    """Return the headers of warnings. As in Kubernetes, they are cut if they are long together."""
    headers: Headers = []
    texts, left = list(islice(warnings, _WARNINGS_MAX)), _WARNINGS_CHARACTERS_MAX
    if sum(map(len, texts)) > left:
        texts = [text[:_WARNING_CHARACTERS_MAX] for text in texts]
    for warning in texts:
        if left <= 0:
            break
        left -= len(warning)
        text = warning.replace("\\", "\\\\").replace('"', '\\"')
        if not text.isprintable():
            text = "".join(mark if mark.isprintable() else "?" for mark in text)
        headers.append((b"warning", f'299 - "{text}"'.encode()))
    return headers
