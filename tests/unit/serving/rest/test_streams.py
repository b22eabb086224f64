"""Idle streams share their wake-ups."""

from __future__ import annotations

import asyncio

import pytest

from decube.serving.rest.streams import keepalive_delay_s


@pytest.mark.parametrize("now_s", [100.0, 100.25, 100.875])
async def test_the_keepalives_of_one_second_are_due_together(
    now_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(asyncio.get_running_loop(), "time", lambda: now_s)
        assert now_s + keepalive_delay_s(15) == 115
