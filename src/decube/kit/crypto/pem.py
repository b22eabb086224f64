"""Reads PEM files for TLS, tolerating Windows encodings and stray white space."""

from __future__ import annotations

from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from decube.kit.text import decode

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterator


def read_pem(path: Path) -> bytes:
    """Return a PEM file, normalized to UTF-8 and LF; binary files unchanged. Raises `OSError`."""
    content = path.read_bytes()
    try:
        lines = decode(content).splitlines()
    except ValueError:
        return content
    return "".join(f"{line.strip()}\n" for line in lines).encode()


def client_context_from_file(ca_file: Path | None) -> ssl.SSLContext:
    """Return a context that trusts a file's CAs, or the system's. Raises `OSError`."""
    from decube.kit.crypto.trust import client_context  # noqa: PLC0415 - only with TLS

    with _normalized_pem_path(ca_file) as plain:
        return client_context(ca_file=plain)


def load_key_pair(context: ssl.SSLContext, cert_file: Path, key_file: Path | None) -> None:
    """Load a certificate and key into a context. Raises `OSError`, also for an encrypted key."""
    with _normalized_pem_path(cert_file) as certificate, _normalized_pem_path(key_file) as key:
        # Without a password, OpenSSL would ask for one on the terminal and block a script.
        context.load_cert_chain(certificate or cert_file, key, password="")


def load_pem_pair(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Load a certificate and key in PEM format into a context. Raises `OSError`."""
    with _as_file(certificate) as cert_file, _as_file(key) as key_file:
        context.load_cert_chain(cert_file, key_file, password="")


@contextmanager
def _normalized_pem_path(path: Path | None) -> Iterator[Path | None]:
    """Yield the path, or that of a normalized copy."""
    if path is None or (content := read_pem(path)).strip() == path.read_bytes().strip():
        yield path
        return
    with _as_file(content) as copy:
        yield copy


@contextmanager
def _as_file(content: bytes) -> Iterator[Path]:
    """Yield a path with this content, because Python's `ssl` reads keys only from files."""
    from tempfile import TemporaryDirectory  # noqa: PLC0415 - slow, and often not needed

    # Only its owner can enter the directory. Windows cannot open a `NamedTemporaryFile` again.
    with TemporaryDirectory() as directory:
        file = Path(directory, "pem")
        file.write_bytes(content)
        yield file
