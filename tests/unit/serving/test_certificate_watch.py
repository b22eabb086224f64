"""Certificates that change, become invalid or expire are logged."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs
from tests.support.access.certificates import (
    Pair,
    TestCa,
    listener_tls,
    replace_pair,
    self_signed,
)
from tests.support.waiting import WAIT_S_MAX

from decube.kit.clock import ManualClock, SystemClock
from decube.serving.certificate import ServerCertificate
from decube.serving.certificate_watch import CertificateWatch

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

DAY_S = 86_400.0
INTERVAL_S = DAY_S / 4
NOT_AFTER = "decube_tls_certificate_not_after_timestamp_seconds"


class Watched:
    """A watch of one pair that two listeners use, with a manual clock."""

    def __init__(self, pair: Pair, clock: ManualClock, **more: ServerCertificate) -> None:
        self.clock = clock
        self.metrics = CollectorRegistry()
        self.certificate = ServerCertificate(listener_tls(pair), clock.now())
        certificates: dict[Any, ServerCertificate] = {
            "rest": self.certificate,
            "grpc": self.certificate,
            **more,
        }
        self.watch = CertificateWatch(certificates, INTERVAL_S, self.metrics, clock)
        self.events: list[Any] = []

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        with capture_logs() as self.events:
            task = asyncio.create_task(self.watch.run())
            await self.wait_until_asleep()
            yield
            task.cancel()

    async def wait_until_asleep(self) -> None:
        """Wait until the watch sleeps. It reads files in a thread."""
        async with asyncio.timeout(WAIT_S_MAX):
            while not self.clock.sleepers:  # noqa: ASYNC110 - the clock has no event for it
                await asyncio.sleep(0.001)

    async def advance(self, days: float) -> None:
        for _ in range(round(days * DAY_S / INTERVAL_S)):
            await self.clock.advance(INTERVAL_S)
            await self.wait_until_asleep()

    def logged(self) -> list[tuple[str, str]]:
        """Return level and event of the log's entries since the last call."""
        events, self.events[:] = list(self.events), []
        return [(event["log_level"], event["event"].partition(":")[0]) for event in events]


@pytest.fixture
def ca(tmp_path: Path) -> TestCa:
    return TestCa(tmp_path)


def watched(ca: TestCa, duration: timedelta) -> tuple[Watched, Pair]:
    clock = ManualClock(SystemClock().now())
    pair = ca.issue("server", duration=duration)
    return Watched(pair, clock), pair


async def test_an_expiring_certificate_is_a_daily_warning_for_14_days_and_then_an_error(
    ca: TestCa,
) -> None:
    node, _ = watched(ca, timedelta(days=15, hours=12))
    soon = ("warning", "the certificate expires soon")
    async with node.running():
        await node.advance(1)
        assert node.logged() == []
        await node.advance(1)
        assert node.logged() == [soon]
        await node.advance(3)
        assert node.logged() == [soon] * 3
        await node.advance(10)
        assert set(node.logged()) == {soon}
        await node.advance(1)
        assert node.logged() == [("error", "the certificate has expired")]


async def test_a_renewed_certificate_is_loaded_and_logged_once(ca: TestCa) -> None:
    node, pair = watched(ca, timedelta(days=10))
    async with node.running():
        assert node.logged() == [("warning", "the certificate expires soon")]
        before = node.metrics.get_sample_value(NOT_AFTER, {"listener": "rest"})
        replace_pair(pair, ca.issue("renewed", duration=timedelta(days=25)))
        await node.advance(1)
        assert node.logged() == [("info", "certificate reloaded")]
    for listener in ("rest", "grpc"):
        after = node.metrics.get_sample_value(NOT_AFTER, {"listener": listener})
        assert after is not None
        assert before is not None
        assert round((after - before) / DAY_S) == 15


async def test_an_invalid_certificate_is_logged_once_and_counted(ca: TestCa) -> None:
    node, pair = watched(ca, timedelta(days=25))
    async with node.running():
        pair.cert_file.write_bytes(b"-----BEGIN CERTIFICATE-----\n")
        await node.advance(2)
        (event,) = node.events
        assert event["log_level"] == "error"
        assert event["listeners"] == ["rest", "grpc"]
        assert event["reason"].startswith(f"security.cert_file: {pair.cert_file}: ")
    assert node.metrics.get_sample_value("decube_tls_reload_failures_total") == 1
    assert node.certificate.material.leaf.subject == "CN=server"


async def test_an_invalid_certificate_is_logged_once_for_listeners_with_different_client_auth(
    ca: TestCa,
) -> None:
    clock = ManualClock(SystemClock().now())
    pair = ca.issue("server", duration=timedelta(days=25))
    tls = listener_tls(pair, ca.ca_file, "require")
    node = Watched(pair, clock, etcd=ServerCertificate(tls, clock.now()))
    async with node.running():
        pair.cert_file.write_bytes(b"-----BEGIN CERTIFICATE-----\n")
        await node.advance(2)
        (event,) = node.events
        assert event["listeners"] == ["rest", "grpc", "etcd"]


async def test_a_certificate_that_grpcio_clients_do_not_support_is_reported(tmp_path: Path) -> None:
    """Servers accepted an Ed25519 certificate, and clients failed without a reason."""
    pair = self_signed(tmp_path, ed25519.Ed25519PrivateKey.generate())
    node = Watched(pair, ManualClock(SystemClock().now()))
    async with node.running():
        await node.advance(1)
        (event,) = node.events
    assert (event["log_level"], event["key"], event["listeners"]) == (
        "warning",
        "Ed25519",
        ["grpc"],
    )
    assert "grpcio clients cannot connect" in event["event"]


def test_the_expiry_of_a_client_ca_is_a_metric(ca: TestCa) -> None:
    clock, pair = ManualClock(SystemClock().now()), ca.issue("server", duration=timedelta(days=5))
    etcd = ServerCertificate(listener_tls(pair, ca.ca_file, "require"), clock.now())
    metrics = Watched(pair, clock, etcd=etcd).metrics
    name = "decube_tls_client_ca_not_after_timestamp_seconds"
    expiry = x509.load_pem_x509_certificate(ca.ca_file.read_bytes()).not_valid_after_utc
    assert metrics.get_sample_value(name, {"listener": "etcd"}) == expiry.timestamp()
    assert metrics.get_sample_value(name, {"listener": "rest"}) is None
