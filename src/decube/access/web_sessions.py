"""Browser sessions of the web page, and the one-time codes that open them.

A user asks for a code on the command line and types it into the page. The page then gets a token
that stands for the credential of the command, which the browser never sees: the socket of the
server's owner, a certificate or a longer-lived token. Sessions are in memory, and end with the
server.

Users who sign in at their identity provider need no code. Their credential is short-lived, so such
a session gets a function that renews it.
"""

from __future__ import annotations

import hmac
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.access.users import tenant_of
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.http.messages import bearer_token

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

CODE_S_MAX: Final = 120
SESSION_S_MAX: Final = 12 * 60 * 60
_ALPHABET: Final = "BCDFGHJKLMNPQRSTVWXZ23456789"
"""Without vowels and digits that look like letters, so codes are neither words nor misread."""
_CODE_LENGTH: Final = 8
_PREFIX: Final = "dcw_"
SESSION_START: Final = f"Bearer {_PREFIX}".encode()
"""The prefix of a session's `Authorization` header."""
_CODES_MAX, _SESSIONS_MAX = 100, 1_000
_FAILURES_MAX: Final = 20


class Credential(NamedTuple):
    """The `Authorization` header of a request, and the identity data of its connection.

    `user` is its user. A renewable credential also has the groups of its token.
    """

    authorization: bytes
    facts: Mapping[str, Any]
    user: str = ""
    groups: frozenset[str] = frozenset()


class WebSession(NamedTuple):
    """The token and lifetime of a new browser session."""

    token: str
    expires_in_s: int


class _SessionEntry(NamedTuple):
    credential: Credential
    expires_at_s: float
    renew: Callable[[], Awaitable[Credential]] | None = None

    @property
    def tenant(self) -> str:
        return tenant_of(self.credential.user)


def _count_by_tenant(entries: Mapping[str, _SessionEntry]) -> Counter[str]:
    return Counter(entry.tenant for entry in entries.values())


class WebSessions:
    """The browser sessions of a server, and the one-time codes that open them."""

    def __init__(self, clock: Clock, ids: Ids) -> None:
        self._clock = clock
        self._ids = ids
        self._codes: dict[str, _SessionEntry] = {}
        self._sessions: dict[str, _SessionEntry] = {}
        self._failures = 0

    def new_code(self, credential: Credential) -> str:
        """Return a code that opens one session. Raises `Exhausted`."""
        self._drop_expired_entries(self._codes)
        held = _count_by_tenant(self._codes)[tenant_of(credential.user)]
        if held >= _CODES_MAX - len(self._codes):  # Each tenant leaves as many as it has.
            raise Exhausted("too many codes for the web page are open: try again in two minutes")
        secret = int.from_bytes(self._ids.token().encode())
        letters = []
        for _ in range(_CODE_LENGTH):
            secret, index = divmod(secret, len(_ALPHABET))
            letters.append(_ALPHABET[index])
        code = "".join(letters)
        self._codes[code] = _SessionEntry(credential, self._clock.monotonic_s() + CODE_S_MAX)
        return f"{code[:4]}-{code[4:]}"

    def open(self, code: str) -> WebSession:
        """Exchange a one-time code for a session. Raises `Unauthenticated`.

        After too many wrong codes, all codes are dropped, so that none can be guessed.
        """
        self._drop_expired_entries(self._codes)
        entered = code.upper().replace("-", "").replace(" ", "")
        entry = next(
            (
                self._codes.pop(candidate)
                for candidate in list(self._codes)
                if _codes_match(candidate, entered)
            ),
            None,
        )
        if entry is None:
            self._failures += 1
            if self._failures >= _FAILURES_MAX:
                self._codes.clear()
                self._failures = 0
            raise Unauthenticated(
                "this code is not valid, or older than two minutes",
                hint="`decube login --web` prints a new one",
            )
        self._failures = 0
        return self.start(entry.credential)

    def start(
        self, credential: Credential, renew: Callable[[], Awaitable[Credential]] | None = None
    ) -> WebSession:
        """Create a session. `renew`, if given, refreshes its credential on each use."""
        self._drop_expired_entries(self._sessions)
        if len(self._sessions) >= _SESSIONS_MAX:
            ((largest, _),) = _count_by_tenant(self._sessions).most_common(1)
            entries = self._sessions.items()
            del self._sessions[next(key for key, entry in entries if entry.tenant == largest)]
        token = _PREFIX + self._ids.token()
        expires_at_s = self._clock.monotonic_s() + SESSION_S_MAX
        self._sessions[token] = _SessionEntry(credential, expires_at_s, renew)
        return WebSession(token, SESSION_S_MAX)

    async def find(self, authorization: bytes, *, is_sign_out: bool = False) -> Credential:
        """Return the credential of a session. Raises `Unauthenticated` if it has ended.

        Raises `Unavailable` if a credential cannot be renewed now. A sign-out must not depend on
        the identity provider, so it gets an empty credential instead of a renewable one.
        """
        entry = self._sessions.get(bearer_token(authorization.decode("latin-1")))
        if entry is None or entry.expires_at_s <= self._clock.monotonic_s():
            raise Unauthenticated("the session of this page has ended", hint="sign in again")
        if entry.renew is None:
            return entry.credential
        if is_sign_out:
            return Credential(b"", {})
        try:
            return await entry.renew()
        except Unauthenticated:
            self.close(authorization)
            raise

    def close(self, authorization: bytes) -> None:
        """End a session."""
        self._sessions.pop(bearer_token(authorization.decode("latin-1")), None)

    def _drop_expired_entries(self, entries: dict[str, _SessionEntry]) -> None:
        now_s = self._clock.monotonic_s()
        for name in [name for name, entry in entries.items() if entry.expires_at_s <= now_s]:
            del entries[name]


def _codes_match(code: str, entered: str) -> bool:
    return hmac.compare_digest(code.encode(), entered.encode(errors="replace"))
