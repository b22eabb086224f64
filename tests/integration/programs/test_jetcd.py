"""Java programs take locks and lead elections with jetcd, which uses etcd's services for both."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.peers import PEERS
from tests.support.tools import require

if TYPE_CHECKING:
    from tests.support.etcd.secured_port import SecuredPort

SOURCE = PEERS.parent / "jetcd"
EXPECTED = """\
the second lock waits: true
the second lock was granted
leader: first
leader: changed
leader: second
"""


@pytest.mark.slow
def test_the_second_client_waits_for_a_lock_and_an_election(port: SecuredPort) -> None:
    require("java")
    require("jetcd")
    password = port.add_user("jetcd", "jetcd/")
    account = (f"https://{port.address}", str(port.ca_file), "jetcd", password)
    done = subprocess.run(
        ["java", "-cp", f"{SOURCE / 'lib'}/*", str(SOURCE / "Locks.java"), *account],
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )
    assert done.stdout == EXPECTED, done.stderr
