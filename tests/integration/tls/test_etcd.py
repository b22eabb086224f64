"""The etcd port over TLS: which servers etcdctl trusts, and which clients may connect."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Literal

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.access.certificates import Pair, TestCa, replace_pair, self_signed
from tests.support.peers import etcdctl_of
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Invalid
from decube.store.embedded import EtcdListenerOptions, ListenerTls

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.embedded import EtcdListener

# etcdctl prints the reason for a failed connection only after this time.
REJECTED_S = "2s"
NO_HOST = "another.example"


@dataclass(frozen=True)
class Served:
    """An etcd port over TLS, and the CA of its certificate."""

    listener: EtcdListener
    ca: TestCa
    pair: Pair

    def command(self, *words: str, trusted: Path, client: Pair | None = None) -> list[str]:
        port = self.listener.address.rpartition(":")[2]
        line = [etcdctl_of("3.7.1"), f"--endpoints=https://localhost:{port}"]
        line.append(f"--cacert={trusted}")
        if client is not None:
            line += [f"--cert={client.cert_file}", f"--key={client.key_file}"]
        return [*line, *words]

    async def run(
        self, *words: str, trusted: Path | None = None, client: Pair | None = None
    ) -> subprocess.CompletedProcess[str]:
        line = self.command(*words, trusted=trusted or self.ca.ca_file, client=client)
        return await asyncio.to_thread(
            subprocess.run, line, capture_output=True, text=True, check=False, timeout=WAIT_S_MAX
        )

    async def responds(self, trusted: Path | None = None, client: Pair | None = None) -> None:
        done = await self.run("put", "key", "value", trusted=trusted, client=client)
        assert done.stdout == "OK\n", done.stderr

    async def rejects(
        self, reason: str, trusted: Path | None = None, client: Pair | None = None
    ) -> None:
        put = ("put", "key", "value", f"--command-timeout={REJECTED_S}")
        done = await self.run(*put, trusted=trusted, client=client)
        assert done.returncode != 0
        assert reason in done.stderr


@pytest.fixture
def ca(tmp_path: Path) -> TestCa:
    return TestCa(tmp_path)


@pytest.fixture
def other(tmp_path: Path) -> TestCa:
    return TestCa(tmp_path, "other")


@asynccontextmanager
async def serving(
    ca: TestCa,
    pair: Pair,
    client_auth: Literal["none", "request", "require"] = "none",
) -> AsyncIterator[Served]:
    tls = ListenerTls(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        ca_file=ca.ca_file,
        client_auth=client_auth,
        reload_interval_s=0.05,
    )
    async with embedded() as store:
        listener = await store.serve_etcd(EtcdListenerOptions(address="127.0.0.1:0", tls=tls))
        try:
            yield Served(listener, ca, pair)
        finally:
            await listener.stop(0.0)


async def test_a_trusted_port_serves_and_its_member_has_an_https_address(
    ca: TestCa,
) -> None:
    async with serving(ca, ca.issue("server")) as served:
        await served.responds()
        members = await served.run("member", "list")
        assert f"https://{served.listener.address}" in members.stdout
        status = served.listener.tls_status()
        assert status is not None
        assert status.reload_error is None


async def test_clients_reject_untrusted_expired_and_wrong_certificates(
    ca: TestCa, other: TestCa
) -> None:
    async def check(pair: Pair, reason: str, trusted: Path | None = None) -> None:
        async with serving(ca, pair) as served:
            await served.rejects(reason, trusted=trusted)
            status = served.listener.tls_status()
            assert status is not None
            assert status.handshake_failures > 0

    await asyncio.gather(
        check(ca.issue("server"), "certificate signed by unknown authority", other.ca_file),
        check(ca.expired(), "certificate has expired"),
        check(
            ca.issue("named", NO_HOST),
            f"certificate is valid for {NO_HOST}, not localhost",
        ),
    )


async def test_a_required_client_certificate_is_checked(ca: TestCa, other: TestCa) -> None:
    async with serving(ca, ca.issue("server"), "require") as served:
        await served.responds(client=ca.issue("client"))
        await asyncio.gather(
            served.rejects("certificate required"),
            served.rejects("unknown certificate authority", client=other.issue("stranger")),
            served.rejects("expired certificate", client=ca.expired()),
        )


async def test_a_requested_client_certificate_can_be_missing_but_not_invalid(
    ca: TestCa,
) -> None:
    async with serving(ca, ca.issue("server"), "request") as served:
        await served.responds()
        await served.responds(client=ca.issue("client"))
        await served.rejects("expired certificate", client=ca.expired())


async def test_a_watch_continues_when_the_certificate_is_reloaded(
    ca: TestCa, other: TestCa
) -> None:
    async with serving(ca, ca.issue("server")) as served:
        line = served.command("watch", "key", trusted=ca.ca_file)
        watch = await asyncio.create_subprocess_exec(*line, stdout=subprocess.PIPE)
        assert watch.stdout is not None
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                seen = asyncio.create_task(watch.stdout.readline())
                while not seen.done():
                    # Until one arrives after the start of the watch.
                    await served.responds()
                    await asyncio.wait({seen}, timeout=0.1)
            replace_pair(served.pair, other.issue("next", duration=timedelta(days=9)))
            async with asyncio.timeout(WAIT_S_MAX):
                renewed = ("put", "key", "renewed")
                while (await served.run(*renewed, trusted=other.ca_file)).returncode != 0:
                    pass
            await served.rejects("certificate signed by unknown authority")
            async with asyncio.timeout(WAIT_S_MAX):
                while (await watch.stdout.readline()) != b"renewed\n":
                    pass
        finally:
            watch.terminate()
            await watch.wait()


async def test_an_unusable_certificate_opens_no_port(ca: TestCa, other: TestCa) -> None:
    pair = Pair(ca.issue("server").cert_file, other.issue("stranger").key_file)
    with pytest.raises(Invalid, match=r"stranger\.key does not belong"):
        async with serving(ca, pair):
            pass


async def test_the_error_for_an_unsupported_curve_names_it(ca: TestCa, tmp_path: Path) -> None:
    pair = self_signed(tmp_path, ec.generate_private_key(ec.SECP256K1()))
    with pytest.raises(
        Invalid, match=r"the key in .*self\.key is on the curve secp256k1; supported are"
    ):
        async with serving(ca, pair):
            pass
