"""Runs etcdctl for users of the etcd port."""

from __future__ import annotations

import subprocess
from typing import Final

from tests.support.cli import COMMAND_SECONDS_MAX
from tests.support.peers import PATIENT_ETCDCTL, etcdctl_of

DENIED: Final = "permission denied"
INVALID_TOKEN: Final = "invalid auth token"  # noqa: S105


def etcdctl(address: str, *arguments: str, user: str = "") -> str:
    """Run a command for a user, written as `name:password`; return all output."""
    sender = [f"--user={user}"] if user else []
    command = [etcdctl_of("3.7.1"), f"--endpoints={address}", *PATIENT_ETCDCTL, *sender]
    done = subprocess.run(
        [*command, *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=COMMAND_SECONDS_MAX,
    )
    return done.stdout + done.stderr


def enable_users(address: str) -> None:
    """Create root, and alice who may read and write keys from `a/`; then require users."""
    for command in (
        "user add root:root",
        "user grant-role root root",
        "role add app",
        "role grant-permission app readwrite a/ --prefix=true",
        "user add alice:secret",
        "user grant-role alice app",
        "auth enable",
    ):
        response = etcdctl(address, *command.split())
        assert "Error" not in response, response


def check_users(address: str) -> None:
    """Check that alice and root can do what `enable_users` permits, and no more."""
    assert etcdctl(address, "put", "a/1", "v", user="alice:secret") == "OK\n"
    assert DENIED in etcdctl(address, "put", "b", "v", user="alice:secret")
    assert "user name is empty" in etcdctl(address, "get", "a/1")
    assert etcdctl(address, "put", "b", "v", user="root:root") == "OK\n"
