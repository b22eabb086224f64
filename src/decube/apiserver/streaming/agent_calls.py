"""Sends one request to an agent over a link of its own, and reads the JSON of the response."""

from __future__ import annotations

import asyncio
from contextlib import closing
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.errors import StatusError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kube.errors import Reason

_RESPONSE_BYTES_MAX: Final = 32 << 20
_WITHOUT_POD: Final[dict[str, object]] = {
    "pod": {"namespace": "", "name": "", "uid": ""},
    "container": "",
    "headers": {},
}
_REASONS: Final[dict[int, Reason]] = {
    HTTPStatus.NOT_FOUND: "NotFound",
    HTTPStatus.CONFLICT: "Conflict",
}


class _Failure(msgspec.Struct):
    message: str


async def call_agent[T](
    links: AgentConnectionBroker,
    node: str,
    task: Mapping[str, str],
    result: type[T],
    limit_s: float,
) -> T:
    """`task` has the `kind`, `method` and `query` of the request. Raises `StatusError`."""
    try:
        async with asyncio.timeout(limit_s):
            link = await links.request_dial_back_connection(node, {**task, **_WITHOUT_POD})
            with closing(link):
                status, body = (await link.read_response_headers()).status, bytearray()
                while len(body) < _RESPONSE_BYTES_MAX and (chunk := await link.read()):
                    body += chunk
        if status == HTTPStatus.OK:
            return msgspec.json.decode(body, type=result)
        message = msgspec.json.decode(body, type=_Failure).message
    except (TimeoutError, msgspec.DecodeError) as error:
        message = f'the agent of node "{node}" has sent no complete response'
        raise StatusError("ServiceUnavailable", message) from error
    raise StatusError(_REASONS.get(status, "ServiceUnavailable"), message)
