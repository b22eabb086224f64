"""Credentials of a kubeconfig that are more than a fixed token: they are read again when needed."""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

from decube.kit.clock import Clock, SystemClock
from decube.kit.text import read_text

if TYPE_CHECKING:
    from pathlib import Path

TOKEN_FILE_FRESH_S: Final = 60.0
_CLOCK: Final = SystemClock()


class CredentialSource(Protocol):
    """Supplies the `Authorization` header of requests."""

    runs_program: bool

    async def authorization(self) -> str:
        """Return the current header, or "" for none. Raises `DecubeError`."""
        ...

    def invalidate(self, rejected: str) -> None:
        """Note that the server has responded to this header with 401."""
        ...


class BasicCredentials:
    """A user name and a password."""

    runs_program = False

    def __init__(self, username: str, password: str) -> None:
        self._header = f"Basic {base64.b64encode(f'{username}:{password}'.encode()).decode()}"

    async def authorization(self) -> str:
        """Return the header."""
        return self._header

    def invalidate(self, rejected: str) -> None:
        """Do nothing: there is no other password."""


class TokenFile:
    """A token that is rotated. As in client-go, it is kept while its file cannot be read."""

    runs_program = False

    def __init__(self, file: Path, fallback: str = "", clock: Clock = _CLOCK) -> None:
        """Read the file. Without a `fallback`, raises `OSError` and `ValueError`."""
        self._file = file
        self._clock = clock
        self._fallback = fallback
        self._stale_at_s = 0.0
        self.token = fallback or validate_token(read_text(file))
        self._reload()

    async def authorization(self) -> str:
        """Return the header for a token that was read at most a minute ago."""
        if self._clock.monotonic_s() >= self._stale_at_s:
            self._reload()
        return self.token and f"Bearer {self.token}"

    def invalidate(self, rejected: str) -> None:
        """Read the file again. If it still has the rejected token, use the fallback for a while."""
        self._reload()
        if self._fallback and rejected == f"Bearer {self.token}":
            self.token = self._fallback

    def _reload(self) -> None:
        self._stale_at_s = self._clock.monotonic_s() + TOKEN_FILE_FRESH_S
        with suppress(OSError, ValueError):
            self.token = validate_token(read_text(self._file)) or self.token


def validate_token(text: str) -> str:
    """Return a token without the white space around it. Raises `ValueError`."""
    if not (token := text.strip()).isprintable():
        raise ValueError("its token has a line break or another control character")
    return token
