"""Which lines of a file count as secrets."""

from __future__ import annotations

import base64
import hashlib
import uuid

import pytest

from decube.config.secret_file import SecretLines, looks_like_secret, parse_lines

SECRET = hashlib.sha256(b"a").hexdigest()


@pytest.mark.parametrize(
    "title",
    [
        "Production",
        "DeCube production cluster secret, saved in 2026",
        "decube-production-cluster-secret-2026",
        "DECUBE_PRODUCTION_CLUSTER_SECRET_2026",
        "DeCubeProductionClusterSecretBackup2026",
        "https://vault.example.com/ui/secrets/decube",
        "/var/lib/decube/cluster-secret.key",
        "administrator@production.example.com",
        "name,url,username,password,note,folder",
        "-" * 40,
        "=" * 40,
        f"Password:{SECRET}",
        f"DECUBE_CLUSTER_SECRET={SECRET}",
        f'"{SECRET}"',
    ],
)
def test_a_title_is_not_confirmed(title: str) -> None:
    listed = parse_lines(f"{title}\n{SECRET}\n{title}\n")
    assert (listed.confirmed, listed.lines) == ((SECRET,), (title, SECRET))


def test_generated_secrets_are_confirmed() -> None:
    for number in range(2000):
        digest = hashlib.sha256(b"%d" % number).digest()
        forms = (
            digest.hex(),
            digest[:16].hex().upper(),
            base64.b64encode(digest).decode(),
            base64.b32encode(digest).decode(),
            str(uuid.UUID(bytes=digest[:16])),
        )
        assert all(map(looks_like_secret, forms)), forms


@pytest.mark.parametrize("text", ["short", "two words\n", "#7Hq!x\n", "# a note\nshort\n"])
def test_the_only_line_is_the_secret(text: str) -> None:
    assert len(parse_lines(text).confirmed) == 1


def test_a_title_above_a_secret_that_reads_as_a_comment_is_not_confirmed() -> None:
    """A generated password can start with #, which left the title as the only line."""
    assert parse_lines(f"DeCube production\n#{SECRET}\n").confirmed == ()
    assert parse_lines(f"{'#' * 40}\nshort\n").confirmed == ("short",)


def test_a_written_file_reads_the_same() -> None:
    listed = SecretLines(("a title", "#short", SECRET, "a note"), frozenset({"a title", "a note"}))
    assert parse_lines(listed.format()) == listed
