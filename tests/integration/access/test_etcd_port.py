"""The etcd port of an embedded store while access control is on."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.access.tls_node import TlsNode
from tests.support.peers import etcdctl_of
from tests.support.waiting import wait_until

from decube.access.retired_machines import raise_generation, row_name_of_user
from decube.access.state import write_state
from decube.kit.clock import SystemClock
from decube.model.access_state import AccessState
from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.access.certificates import Pair

DENIED = "permission denied: access control is on"


class Port:
    """The etcd port of a server that requests client certificates."""

    def __init__(self, directory: Path) -> None:
        self.ca = TestCa(directory)
        self.administrator = self.ca.issue("ada", groups=("system:masters",))
        self.developer = self.ca.issue("bob", groups=("developers",))
        self.node = TlsNode(
            directory,
            self.ca,
            self.ca.issue("server"),
            DECUBE_SECURITY_LISTENERS_ETCD_CA_FILE=str(self.ca.ca_file),
            DECUBE_SECURITY_LISTENERS_ETCD_CLIENT_AUTH="request",
        )

    def command(self, user: Pair | None, *arguments: str) -> list[str]:
        """Return the arguments of etcdctl for a user, or for a client without a certificate."""
        endpoint = f"https://{self.node.etcd_address}"
        trust = ["--cacert", str(self.ca.ca_file), "--endpoints", endpoint]
        if user is not None:
            trust += ["--cert", str(user.cert_file), "--key", str(user.key_file)]
        return [etcdctl_of("3.7.1"), *trust, *arguments]

    def etcdctl(self, user: Pair | None, *arguments: str) -> str:
        """Run etcdctl; return its output with that of errors."""
        command = self.command(user, *arguments)
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        return done.stdout + done.stderr

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[RemoteStore]:
        """Yield an administrator's client."""
        pair = self.administrator
        tls = TlsOptions(ca_file=self.ca.ca_file, cert_file=pair.cert_file, key_file=pair.key_file)
        store = await RemoteStore.connect(
            RemoteOptions(endpoints=(self.node.etcd_address,), tls=tls)
        )
        try:
            yield store
        finally:
            await store.close()

    def switch(self, *, is_on: bool) -> None:
        """Turn access control on or off, as an administrator."""

        async def write() -> None:
            async with self.connect() as store:
                await write_state(store, AccessState(is_on=is_on, by="ada"))

        asyncio.run(write())
        # The server's secret follows the state.
        wait_until(
            lambda: (DENIED in self.etcdctl(None, "get", "/decube/x")) == is_on, "the port follows"
        )


@pytest.fixture
def port(tmp_path: Path) -> Iterator[Port]:
    """Start a server, with access control off."""
    port = Port(tmp_path)
    with port.node as node:
        node.ensure_started()
        yield port


def test_only_administrators_with_a_certificate_use_the_keys_of_objects(port: Port) -> None:
    port.etcdctl(None, "put", "/decube/x", "1")
    port.etcdctl(None, "put", "/other", "1")
    port.switch(is_on=True)
    for user in (None, port.developer):
        for request in (
            ("get", "/decube/x"),
            ("get", "", "--prefix"),
            ("put", "/decube/x", "2"),
            ("del", "/decube/", "--prefix"),
            ("watch", "/decube/", "--prefix"),
        ):
            assert DENIED in port.etcdctl(user, *request), request
        assert "1" in port.etcdctl(user, "get", "/other")
    assert "1" in port.etcdctl(port.administrator, "get", "/decube/x")
    assert "OK" in port.etcdctl(port.administrator, "put", "/decube/x", "2")

    port.node.stop()
    port.node.ensure_started()
    assert DENIED in port.etcdctl(None, "get", "/decube/x")
    port.switch(is_on=False)
    assert "2" in port.etcdctl(None, "get", "/decube/x")


def test_a_revoked_certificate_loses_its_connections(port: Port, tmp_path: Path) -> None:
    """The port checked only the CA. A server's certificate stays valid whatever its name."""
    gone = port.ca.issue("eve", begin=-timedelta(hours=1), server=False, groups=("system:masters",))
    host = port.ca.issue("bob", begin=-timedelta(hours=1))
    log = tmp_path / "watch.log"
    port.switch(is_on=True)

    def puts(user: Pair) -> bool:
        return "OK" in port.etcdctl(user, "--command-timeout=2s", "put", "/x", user.cert_file.stem)

    async def revoke(*users: str) -> None:
        before_s = int(SystemClock().unix_s()) - 1800
        async with port.connect() as store:
            for user in users:
                await raise_generation(store, row_name_of_user(user), before_s)

    command = port.command(gone, "watch", "/x")
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as watch:
        try:
            wait_until(lambda: puts(gone) and "eve" in log.read_text(), "the watch shows a key")
            asyncio.run(revoke("bob", "eve"))
            wait_until(lambda: not puts(gone), "the certificate is rejected")
            wait_until(lambda: puts(host), "one that names a host is accepted")
            renewed = port.ca.issue("eve", server=False)
            wait_until(lambda: puts(renewed), "a later certificate is accepted")
        finally:
            watch.terminate()
    assert "bob" not in log.read_text()


def test_a_running_watch_ends_when_access_control_is_turned_on(port: Port, tmp_path: Path) -> None:
    log = tmp_path / "watch.log"

    def is_watching() -> bool:
        port.etcdctl(None, "put", "/decube/x", "1")
        return "/decube/x" in log.read_text()

    command = port.command(None, "watch", "/decube/", "--prefix")
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdout=output, stderr=output) as watch,
    ):
        wait_until(is_watching, "the watch shows a key")
        port.switch(is_on=True)
        watch.wait(timeout=60)
    assert "server-secret" not in log.read_text()
    assert "watch is canceled by the server" in log.read_text()
