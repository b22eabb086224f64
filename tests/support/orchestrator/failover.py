"""Two servers, of which the second takes over within seconds."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from tests.support.node import EtcdProcess
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def leader_and_follower(
    directory: Path, leader_program: Path | None = None
) -> Iterator[list[Orchestrator]]:
    """Run two servers on one etcd. The first one leads."""
    (secret := directory / "secret").write_text("s" * 40)
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(directory))
        etcd.ensure_started()
        settings = {
            "DECUBE_STORE_BACKEND": "etcd",
            "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
            "DECUBE_STORE_LEADER_TTL": "3s",
            "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(secret),
        }
        servers = []
        for name in ("leader", "follower"):
            (directory / name).mkdir()
            servers.append(stack.enter_context(Orchestrator(directory / name, **settings)))
        if leader_program:
            servers[0].command[0] = str(leader_program)
        for server in servers:
            server.ensure_started()
        yield servers
