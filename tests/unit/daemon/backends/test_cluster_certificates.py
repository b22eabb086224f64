"""Machines of a cluster secure their connections by their common secret."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec
from cryptography.exceptions import InvalidSignature
from structlog.testing import capture_logs

from decube.config.load import load
from decube.daemon.backends.cluster_options import derive_certificates
from decube.daemon.backends.local_member import find_local_member
from decube.etcd_clusters.pki.certificates import (
    CertificateFiles,
    derive_authority,
    renew_certificates,
)
from decube.kit.clock import SystemClock
from decube.kit.crypto.certificates import read_certificates

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.process.options import TlsFiles

OURS, OTHER = "the secret of our machines", "the secret of other machines"


def issue(
    directory: Path,
    machine: int,
    secret: str | Path = OURS,
    previous: str = "",
    host: str = "198.51.100",
) -> TlsFiles | None:
    """Issue the certificates of a machine, as its manager does; return those between members."""
    peers = [f"{host}.{number}:2380" for number in (1, 2, 3)]
    environment = {
        "DECUBE_STORE_BACKEND": "cluster",
        "DECUBE_NODE_PEER_ADDRESSES": ",".join(peers),
        "DECUBE_NODE_LISTEN_ADDRESS": ":2379",
        "DECUBE_CLUSTER_OWN_ADDRESS": peers[machine - 1],
        f"DECUBE_CLUSTER_SECRET{'' if isinstance(secret, str) else '_FILE'}": str(secret),
        "DECUBE_CLUSTER_PREVIOUS_SECRET": previous,
    }
    settings = load(environment=environment).settings
    derived = derive_certificates(settings, find_local_member(settings), directory / str(machine))
    if derived is None:
        return None
    certificate, key, hosts = msgspec.structs.astuple(derived.authority)
    renew_certificates(CertificateFiles(certificate, key), hosts, SystemClock().now())
    return derived.files.peer


def trusts(one: TlsFiles | None, other: TlsFiles | None) -> bool:
    """Return whether a CA of one machine signed the certificate of another one."""
    assert one is not None
    assert other is not None
    assert one.ca_file is not None
    (certificate,) = read_certificates(other.cert_file.read_bytes())
    for authority in read_certificates(one.ca_file.read_bytes()):
        try:
            certificate.verify_directly_issued_by(authority)
        except ValueError, InvalidSignature:
            continue
        return True
    return False


def test_only_machines_with_the_same_secret_trust_each_other(tmp_path: Path) -> None:
    first, second = issue(tmp_path, 1), issue(tmp_path, 2)
    assert first is not None
    assert second is not None
    assert first.client_auth
    assert trusts(first, second)
    assert not trusts(first, issue(tmp_path, 3, OTHER))
    assert trusts(issue(tmp_path, 1, OURS, previous=OTHER), issue(tmp_path, 3, OTHER))


def test_a_restart_changes_nothing_and_a_new_secret_everything(tmp_path: Path) -> None:
    def files() -> list[bytes]:
        directory = tmp_path / "1" / "cluster" / "certificates"
        return [path.read_bytes() for path in sorted(directory.iterdir())]

    issue(tmp_path, 1)
    before = files()
    issue(tmp_path, 1)
    assert files() == before
    issue(tmp_path, 1, OTHER)
    assert not set(files()) & set(before)


def test_a_renewal_replaces_one_file(tmp_path: Path) -> None:
    """Connections failed while etcd read the new key with the old certificate."""
    before = issue(tmp_path, 1)
    assert before is not None
    certificate, key = before.cert_file.read_bytes(), before.key_file.read_bytes()
    issue(tmp_path, 1, host="203.0.113")
    assert before.cert_file.read_bytes() != certificate
    assert before.key_file.read_bytes() == key


def test_servers_on_one_machine_need_no_certificates(tmp_path: Path) -> None:
    assert issue(tmp_path, 1, secret="", host="127.0.0") is None


def test_certificates_are_renewed_after_the_clock_was_set_back(tmp_path: Path) -> None:
    """Certificates from the future were kept, although no peer accepts them."""
    now = SystemClock().now()
    ca = derive_authority(tmp_path, ["a secret of the test"])
    assert len(renew_certificates(ca, ["localhost"], now + timedelta(days=30))) == 3
    assert len(renew_certificates(ca, ["localhost"], now)) == 3
    assert renew_certificates(ca, ["localhost"], now - timedelta(hours=14)) == []


def test_a_title_in_the_file_is_trusted_only_where_it_already_is(tmp_path: Path) -> None:
    """Whoever guessed the title could derive the cluster's CA."""
    title, secret = "DeCube production", "5f0c1d2e" * 8
    (file := tmp_path / "secret").write_text(f"{title}\n{secret}\n")
    guessed, real = issue(tmp_path / "guessed", 1, title), issue(tmp_path / "real", 1, secret)
    new = issue(tmp_path / "new", 2, file)
    assert trusts(real, new)
    assert not trusts(new, guessed)
    issue(tmp_path / "upgraded", 2, title, secret)
    assert trusts(guessed, issue(tmp_path / "upgraded", 2, file))


def test_a_new_machine_says_that_it_skips_the_first_line(tmp_path: Path) -> None:
    """The others may use that line, and then it cannot join to learn that from the store."""
    passphrase, earlier = "correct horse battery", "5f0c1d2e" * 8
    (file := tmp_path / "secret").write_text(f"{passphrase}\n{earlier}\n")
    with capture_logs() as logs:
        issue(tmp_path, 1, file)
    assert "# secret" in str(logs)
    assert passphrase not in str(logs)
    file.write_text(f"# secret\n{file.read_text()}")
    assert trusts(issue(tmp_path, 2, passphrase), issue(tmp_path, 1, file))
