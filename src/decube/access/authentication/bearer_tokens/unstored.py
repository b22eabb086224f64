"""Administrators' tokens that a full store has rejected, until it has room for them.

A full etcd accepts no put, and neither does the etcd port to which a standby forwards. But freeing
space needs a token. So this server accepts it from its memory meanwhile; other servers do not.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import AlreadyExists, DecubeError

if TYPE_CHECKING:
    from decube.access.authentication.bearer_tokens.types import Token
    from decube.kit.clock import Clock
    from decube.objects.objects import Objects

TOKENS_MAX: Final = 64
_RETRY_S: Final = 1.0
_log = structlog.get_logger("decube.access")


class UnstoredTokens:
    """Keeps tokens in memory, and stores them as soon as possible while `run` runs."""

    def __init__(self, objects: Objects[Token], clock: Clock) -> None:
        self.by_id: dict[str, Token] = {}
        self._objects = objects
        self._clock = clock
        self._is_running = False
        self._has_tokens = asyncio.Event()
        self._storing = asyncio.Lock()

    def add(self, token: Token) -> bool:
        """Keep a token; return False if there are too many, or no task would store it."""
        if not self._is_running or len(self.by_id) >= TOKENS_MAX:
            return False
        self.by_id[token.metadata.name] = token
        self._has_tokens.set()
        return True

    async def remove(self, token_id: str) -> bool:
        """Forget a token, after any write of it has ended. Return whether it was kept."""
        async with self._storing:
            return self.by_id.pop(token_id, None) is not None

    async def run(self) -> None:
        """Store the tokens until cancelled."""
        self._is_running = True
        while True:
            await self._has_tokens.wait()
            await self._clock.sleep(_RETRY_S)
            with suppress(DecubeError):
                while self.by_id:
                    await self._store_oldest()
                self._has_tokens.clear()

    async def _store_oldest(self) -> None:
        async with self._storing:
            if (token := next(iter(self.by_id.values()), None)) is None:
                return
            with suppress(AlreadyExists):  # the response to an earlier write was lost
                await self._objects.create(token)
            del self.by_id[token.metadata.name]
        _log.info("stored a token that was created on the full store", id=token.metadata.name)
