"""`decube certs` issues certificates that openssl accepts, and prints their content."""

from __future__ import annotations

import json
import re
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

decube = Cli(reason="`decube certs` needs no server")


@pytest.fixture
def certs(tmp_path: Path) -> Path:
    """Create a CA; return its directory."""
    directory = tmp_path / "certs"
    done = decube("certs", "init", "--dir", str(directory))
    assert done.returncode == 0, done.stderr
    return directory


def issue(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return decube("certs", "issue", "--dir", str(directory), *arguments)


def is_valid_for(directory: Path, name: str, purpose: str, *options: str) -> bool:
    """Return whether openssl accepts a certificate for a purpose."""
    require("openssl")
    command = ["openssl", "verify", "-x509_strict", "-purpose", purpose, *options]
    files = ["-CAfile", directory / "ca.pem", directory / f"{name}.pem"]
    return subprocess.run([*command, *files], check=False, capture_output=True).returncode == 0


def test_a_server_certificate_is_valid_only_for_its_hosts_and_for_servers(certs: Path) -> None:
    assert (
        issue(certs, "--name", "node-1", "--host", "a.test,10.0.0.1", "--host", "::1").stderr == ""
    )
    for hit in (("-verify_hostname", "a.test"), ("-verify_ip", "10.0.0.1"), ("-verify_ip", "::1")):
        assert is_valid_for(certs, "node-1", "sslserver", *hit)
    assert not is_valid_for(certs, "node-1", "sslserver", "-verify_hostname", "b.test")
    assert not is_valid_for(certs, "node-1", "sslclient")


def test_a_certificate_is_valid_for_clients_or_for_both(certs: Path) -> None:
    issue(certs, "--name", "alice", "--client")
    issue(certs, "--name", "peer", "--client", "--host", "peer.test")
    usable = {
        (name, purpose): is_valid_for(certs, name, purpose)
        for name in ("alice", "peer")
        for purpose in ("sslserver", "sslclient")
    }
    assert [case for case, valid in usable.items() if not valid] == [("alice", "sslserver")]


def test_only_the_owner_reads_keys_and_only_force_replaces_files(certs: Path) -> None:
    assert issue(certs, "--name", "a", "--client").returncode == 0
    before = {path: path.read_bytes() for path in certs.iterdir()}
    assert {path.name: path.stat().st_mode & 0o777 for path in before} == {
        "ca.pem": 0o644,
        "ca.key": 0o600,
        "a.pem": 0o644,
        "a.key": 0o600,
    }
    for again in (
        issue(certs, "--name", "a", "--client"),
        decube("certs", "init", "--dir", str(certs)),
    ):
        assert again.returncode == 4
        assert "exists already" in again.stderr
        assert "--force" in again.stderr
    assert {path: path.read_bytes() for path in certs.iterdir()} == before
    assert issue(certs, "--name", "a", "--client", "--force").returncode == 0
    assert (certs / "a.pem").read_bytes() != before[certs / "a.pem"]
    assert (certs / "a.key").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--name", "x"], "--host for a server, --client"),
        (["--name", "../x", "--client"], '"../x" cannot name files'),
        (["--name", "ca", "--client"], '"ca" is the CA itself'),
        (["--name", "x", "--host", "a b"], '"a b" is neither a host name'),
        (["--name", "x", "--client", "--valid-for", "0d"], "must be more than 0"),
        (["--name", "x", "--client", "--valid-for", "9y"], 'unknown unit "y"'),
    ],
)
def test_issue_rejects_invalid_arguments(certs: Path, arguments: list[str], message: str) -> None:
    done = issue(certs, *arguments)
    assert done.returncode == 2
    assert message in done.stderr
    assert sorted(path.name for path in certs.iterdir()) == ["ca.key", "ca.pem"]


def test_without_a_ca_the_error_suggests_to_create_one(tmp_path: Path) -> None:
    done = issue(tmp_path / "none", "--name", "x", "--client")
    assert done.returncode == 2
    assert "decube certs init" in done.stderr


def test_a_ca_of_openssl_can_issue_certificates(tmp_path: Path) -> None:
    require("openssl")
    files = ("-keyout", tmp_path / "ca.key", "-out", tmp_path / "ca.pem")
    usage = ("-subj", "/CN=x", "-addext", "keyUsage=critical,keyCertSign")
    command = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", *usage, *files]
    subprocess.run(command, check=True, capture_output=True)
    assert issue(tmp_path, "--name", "a", "--host", "a.test").stderr == ""
    assert is_valid_for(tmp_path, "a", "sslserver", "-verify_hostname", "a.test")


def test_inspect_prints_all_certificates_of_a_file(certs: Path) -> None:
    issue(certs, "--name", "node-1", "--host", "a.test,10.0.0.1", "--valid-for", "90d")
    both = certs / "chain.pem"
    both.write_bytes((certs / "node-1.pem").read_bytes() + (certs / "ca.pem").read_bytes())
    leaf, ca = json.loads(decube("certs", "inspect", str(both), "-o", "json").stdout)
    assert (leaf["subject"], leaf["issuer"]) == ("CN=node-1", "CN=DeCube CA")
    assert leaf["names"] == ["a.test", "10.0.0.1"]
    assert leaf["days_left"] in (89, 90)
    for moment in (leaf["not_before"], leaf["not_after"]):
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", moment), moment
    assert leaf["purposes"] == ["server"]
    assert (leaf["is_ca"], ca["is_ca"]) == (False, True)
    table = decube("certs", "inspect", str(certs / "node-1.pem")).stdout
    assert "a.test, 10.0.0.1" in table


@pytest.mark.parametrize(
    ("target", "code", "message"),
    [
        ("nofile", 2, '"nofile" is neither a file nor HOST:PORT'),
        ("127.0.0.1:1", 7, "cannot reach 127.0.0.1:1"),
    ],
)
def test_inspect_reports_missing_files_and_unreachable_servers(
    target: str, code: int, message: str
) -> None:
    done = decube("certs", "inspect", target)
    assert done.returncode == code
    assert message in done.stderr
    assert "--address" not in done.stderr


def test_inspect_of_a_key_does_not_print_it(certs: Path) -> None:
    done = decube("certs", "inspect", str(certs / "ca.key"))
    assert done.returncode == 2
    assert "the file contains a private key, not a certificate" in done.stderr
    assert "PRIVATE" not in done.stdout + done.stderr


def test_a_client_certificate_names_the_groups_of_its_user(certs: Path) -> None:
    groups = ("--group", "system:masters", "--group", "developers")
    assert issue(certs, "--name", "ada", "--client", *groups).returncode == 0
    shown = decube("certs", "inspect", str(certs / "ada.pem"), "-o", "json").stdout
    assert json.loads(shown)[0]["subject"] == "CN=ada,O=developers,O=system:masters"
    rejected = issue(certs, "--name", "node-1", "--host", "a.test", *groups)
    assert (rejected.returncode, "add --client" in rejected.stderr) == (2, True)
