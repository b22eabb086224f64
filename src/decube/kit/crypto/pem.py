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


@contextmanager
def _normalized_pem_path(path: Path | None) -> Iterator[Path | None]:
    """Yield the path, or a normalized temporary copy: Python's `ssl` reads only files."""
    if path is None or (content := read_pem(path)).strip() == path.read_bytes().strip():
        yield path
        return
    from tempfile import NamedTemporaryFile  # noqa: PLC0415 - rarely needed

    with NamedTemporaryFile() as copy:
        copy.write(content)
        copy.flush()
        yield Path(copy.name)
