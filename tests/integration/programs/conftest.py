"""Programs that other projects wrote for etcd use a real etcd, and then DeCube's etcd port.

They run in a network where only loopback exists, because some look for updates.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.etcd.secured_port import SecuredPort
from tests.support.network.loopback_only import LoopbackOnly

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import ServerProcess


@pytest.fixture(autouse=True)
def no_way_out() -> Iterator[None]:
    """Run the test in a network without a way out."""
    with closing(LoopbackOnly()) as network, network.entered():
        yield


@pytest.fixture(params=["etcd", "decube"])
def port(
    request: pytest.FixtureRequest,
    no_way_out: None,  # noqa: ARG001 - comes first
    tmp_path: Path,
    servers: list[ServerProcess],
) -> SecuredPort:
    """Return an etcd port with TLS and users."""
    opened = SecuredPort(request.param, tmp_path, TestCa(tmp_path))
    servers.append(opened.server)
    opened.open()
    return opened
