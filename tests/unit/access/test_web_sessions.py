"""Codes and sessions of the web page."""

from __future__ import annotations

import pytest

from decube.access.web_sessions import (
    CODE_S_MAX,
    SESSION_S_MAX,
    SESSION_START,
    Credential,
    WebSessions,
)
from decube.kit.clock import ManualClock
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.ids import RandomIds

ANN = Credential(b"Bearer long-lived", {})


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def sessions(clock: ManualClock) -> WebSessions:
    return WebSessions(clock, RandomIds())


def signed_in(sessions: WebSessions, credential: Credential = ANN) -> bytes:
    """Return the header of a new session."""
    token = sessions.open(sessions.new_code(credential)).token
    assert f"Bearer {token}".startswith(SESSION_START.decode())
    return f"Bearer {token}".encode()


async def test_a_session_stands_for_the_credential_of_its_code(sessions: WebSessions) -> None:
    bob = Credential(b"Bearer other", {"certificate": b"x"})
    first, second = signed_in(sessions), signed_in(sessions, bob)
    assert (await sessions.find(first), await sessions.find(second)) == (ANN, bob)


def test_a_code_is_valid_once_however_it_is_typed(sessions: WebSessions) -> None:
    code = sessions.new_code(ANN)
    sessions.open(f" {code.lower().replace('-', ' ')} ")
    with pytest.raises(Unauthenticated, match="not valid"):
        sessions.open(code)


async def test_codes_and_sessions_end_with_their_time(
    sessions: WebSessions, clock: ManualClock
) -> None:
    session, code = signed_in(sessions), sessions.new_code(ANN)
    await clock.advance(CODE_S_MAX)
    with pytest.raises(Unauthenticated, match="two minutes"):
        sessions.open(code)
    assert await sessions.find(session) == ANN
    await clock.advance(SESSION_S_MAX)
    with pytest.raises(Unauthenticated, match="has ended"):
        await sessions.find(session)


def test_many_wrong_codes_end_the_valid_ones(sessions: WebSessions) -> None:
    code = sessions.new_code(ANN)
    for _ in range(20):
        with pytest.raises(Unauthenticated):
            sessions.open("BBBB-BBBB")
    with pytest.raises(Unauthenticated):
        sessions.open(code)


async def test_a_closed_session_is_rejected(sessions: WebSessions) -> None:
    session = signed_in(sessions)
    sessions.close(session)
    with pytest.raises(Unauthenticated):
        await sessions.find(session)


async def test_one_team_displaces_no_other_user(sessions: WebSessions) -> None:
    session = signed_in(sessions)
    accounts = [Credential(b"", {}, f"system:serviceaccount:shop:a{n}") for n in range(1000)]
    for account in accounts:
        sessions.start(account)
    assert await sessions.find(session) == ANN
    for account in accounts[:50]:
        sessions.new_code(account)
    with pytest.raises(Exhausted):
        sessions.new_code(accounts[50])
    assert sessions.new_code(ANN)
