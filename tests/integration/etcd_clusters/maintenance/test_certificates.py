"""Certificates, CAs and the keys of the gossip change while clients write."""

from __future__ import annotations

import ssl
import threading
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from tests.support.etcd_clusters.managed_cluster import (
    ManagedCluster,
    ManagedMachine,
    managed_cluster,
)
from tests.support.waiting import wait_until

from decube.etcd_clusters.pki.certificates import ROLES, create_ca, files_of, renew_certificates

if TYPE_CHECKING:
    from collections.abc import Iterator

NOW = datetime.now(UTC)  # noqa: TID251 - etcd uses the machine's clock
PAUSE_S = 0.1
SECRETS = "an old secret of the gossip", "a new secret of the gossip"


def served(machine: ManagedMachine) -> x509.Certificate:
    """Return the certificate that etcd presents to clients."""
    pem = ssl.get_server_certificate(("127.0.0.1", machine.client_port), timeout=10)
    return x509.load_pem_x509_certificate(pem.encode())


@contextmanager
def load(cluster: ManagedCluster) -> Iterator[None]:
    """Write again and again. Each write must be possible, and stay."""
    stop, written = threading.Event(), []

    def write() -> None:
        while not stop.wait(PAUSE_S):
            cluster.put(f"key{len(written)}", "value")
            written.append(1)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    assert written
    assert cluster.leader.count("key") == len(written)


def test_certificates_are_renewed_without_a_restart(tmp_path: Path) -> None:
    """Connections failed between the replacement of the key and that of the certificate."""
    ca = create_ca(tmp_path / "ca", NOW)
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.use_tls(ca.certificate.parent)
        cluster.start()
        cluster.wait_until_complete()
        pid, first = machine.etcd_pid, served(machine)
        assert machine.certificates is not None
        own = files_of(machine.certificates, "ca")
        renew_certificates(own, ["127.0.0.1", "db.example.com"], NOW - timedelta(300), force=True)
        wait_until(
            lambda: served(machine).not_valid_after_utc >= first.not_valid_after_utc,
            "etcd presents a renewed certificate",
        )
        assert machine.etcd_pid == pid
        for _ in range(20):
            renew_certificates(own, ["127.0.0.1", "db.example.com"], NOW, force=True)
            assert served(machine)
        names = served(machine).extensions.get_extension_for_class(x509.SubjectAlternativeName)
        assert "db.example.com" in names.value.get_values_for_type(x509.DNSName)
        machine.put("greeting", "hello")


def test_a_machine_without_the_key_reports_the_expiry(tmp_path: Path) -> None:
    """A spare reported nothing, and could not join when it was needed."""
    ca = create_ca(tmp_path / "ca", NOW)
    renew_certificates(ca, ["127.0.0.1"], NOW - timedelta(340))
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.use_tls(ca.certificate.parent)
        cluster.common["gossip"] = {"keys": [SECRETS[0]]}
        cluster.start()
        machine.wait_until_healthy()
        spare = cluster.add()
        spare.use_tls(ca.certificate.parent)
        (tmp_path / "m2.certs" / "ca.key").unlink()
        cluster.start(spare)
        wait_until(
            lambda: "m2.certs/server.crt expires on" in machine.ask("status")["waits_for"],
            "the status reports it",
        )


def test_the_ca_is_replaced_under_load(tmp_path: Path) -> None:
    """The steps of the guide: both are trusted, the new one signs, the old one goes."""
    old, new = (create_ca(tmp_path / name, NOW) for name in ("old", "new"))
    with managed_cluster(tmp_path) as cluster:
        for machine in cluster.machines:
            machine.use_tls(old.certificate.parent)
        cluster.start()
        cluster.wait_until_complete()
        with load(cluster):
            for authorities in ((old, new), (new, old), (new,)):
                pids = [machine.etcd_pid for machine in cluster.machines]
                for machine in cluster.machines:
                    assert machine.certificates is not None
                    files = files_of(machine.certificates, "ca")
                    for path, sources in zip(files, zip(*authorities, strict=True), strict=True):
                        replace(path, b"".join(source.read_bytes() for source in sources))
                if authorities[0] == new and len(authorities) > 1:
                    wait_until(
                        lambda: all(
                            signed_by(member, new.certificate) for member in cluster.machines
                        ),
                        "the new CA has signed all certificates",
                    )
                else:
                    wait_until(
                        lambda pids=pids: not any(map(is_running, pids)),
                        "all members have restarted",
                    )
                cluster.wait_until_complete()


def test_etcd_restarts_when_the_ca_is_replaced_at_once(tmp_path: Path) -> None:
    """It rejected its manager for ever, whose rolling restart waited for it to respond."""
    old, new = (create_ca(tmp_path / name, NOW) for name in ("old", "new"))
    renew_certificates(new, ["127.0.0.1"], NOW)
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.use_tls(old.certificate.parent)
        cluster.form()
        for file in new.certificate.parent.iterdir():
            replace(tmp_path / "m1.certs" / file.name, file.read_bytes())
        machine.wait_until_healthy()


def test_the_status_names_a_certificate_that_expired_before_the_start(tmp_path: Path) -> None:
    """It only said that etcd does not respond."""
    ca = create_ca(tmp_path / "ca", NOW)
    renew_certificates(ca, ["127.0.0.1"], NOW - timedelta(400))
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.use_tls(ca.certificate.parent)
        del machine.settings["caKey"]
        machine.settings["gossip"] = {"keys": [SECRETS[0]]}
        cluster.start()
        wait_until(lambda: machine.logged("starts etcd"), "the manager runs")
        wait_until(lambda: "has expired" in machine.run("status", code=7), "the status reports it")


@pytest.mark.slow
def test_tls_is_turned_on_for_all_machines_at_once(tmp_path: Path) -> None:
    """The members dialled each other's TLS ports in plain text, and never had a leader."""
    ca = create_ca(tmp_path / "ca", NOW)
    with managed_cluster(tmp_path) as cluster:
        cluster.form()
        cluster.put("greeting", "hello")
        for machine in cluster.machines:
            machine.cut_power()
            machine.log.unlink()
            machine.use_tls(ca.certificate.parent)
        cluster.form()
        for machine in cluster.machines:
            assert machine.get("greeting") == "hello"
            assert ssl.get_server_certificate(("127.0.0.1", machine.peer_port), timeout=10)


def test_the_status_says_why_a_peer_port_stays_plain(tmp_path: Path) -> None:
    """Only the log reported that the cluster rejects the member's new URL."""
    ca = create_ca(tmp_path / "ca", NOW)
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        cluster.form()
        machine.run("pause")
        url = f"https://127.0.0.1:{machine.peer_port}"
        rival = machine.call("cluster/member/add", {"peerURLs": [url], "isLearner": True})["member"]
        machine.stop()
        machine.use_tls(ca.certificate.parent)
        cluster.start()
        cluster.wait_until_complete()
        wait_until(lambda: machine.logged("has an old address"), "the new URL is rejected")
        wait_until(lambda: url in machine.ask("status")["waits_for"], "the status reports it")
        assert "stays plain" in machine.ask("status")["waits_for"]
        machine.call("cluster/member/remove", {"ID": rival["ID"]})
        wait_until(lambda: machine.logged("its peer port gets TLS"), "etcd restarts")
        machine.wait_until_healthy()
        wait_until(lambda: url not in machine.ask("status")["waits_for"], "the report ends")


def is_running(pid: int) -> bool:
    """Return whether a process has not ended."""
    return Path(f"/proc/{pid}").exists()


def signed_by(machine: ManagedMachine, ca: Path) -> bool:
    """Return whether a CA signed all certificates of a machine."""
    assert machine.certificates is not None
    issuer = x509.load_pem_x509_certificate(ca.read_bytes())
    for role in ROLES:
        content = files_of(machine.certificates, role).certificate.read_bytes()
        try:
            x509.load_pem_x509_certificate(content).verify_directly_issued_by(issuer)
        except Exception:  # noqa: BLE001 - the signature of the other CA
            return False
    return True


def test_the_keys_of_the_gossip_change_under_load(tmp_path: Path) -> None:
    first, second = SECRETS
    with managed_cluster(tmp_path) as cluster:
        files = {machine: tmp_path / f"{machine.name}.keys" for machine in cluster.machines}
        for machine, path in files.items():
            path.write_text(first)
            machine.settings["gossip"] = {"keyFile": str(path)}
        cluster.start()
        cluster.wait_until_complete()
        with load(cluster):
            for number, secrets in enumerate(((first, second), (second, first), (second,)), 1):
                for path in files.values():
                    replace(path, "\n".join(secrets).encode())
                for machine in cluster.machines:
                    wait_until(
                        lambda machine=machine, number=number: (
                            machine.log.read_text().count("gossip uses changed keys") == number
                        ),
                        f"{machine.name} uses the keys",
                    )
        for machine in cluster.machines:
            machine.wait_until_healthy()
            assert not machine.logged("does not respond, and counts as dead")


def replace(path: Path, content: bytes) -> None:
    """Replace a file at once, as tools for configuration do."""
    partial = path.with_suffix(".new")
    partial.write_bytes(content)
    partial.replace(path)
