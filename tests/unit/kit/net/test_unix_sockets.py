"""The credentials of the peer of a Unix socket."""

from __future__ import annotations

import os
import socket

import pytest

from decube.kit.net.unix_sockets import peer_credentials


@pytest.mark.requires("root")
def test_a_large_uid_is_not_negative() -> None:
    """Such a user, as directory services assign them, was a stranger to its own processes."""
    uid = 3_000_000_000
    os.seteuid(uid)
    try:
        left, right = socket.socketpair()
    finally:
        os.seteuid(0)
    with left, right:
        assert peer_credentials(left) == (os.getpid(), uid, os.getegid())
