"""PEM files as people save them, in the plain form that TLS libraries read."""

from __future__ import annotations

from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from decube.kit.text import decode

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterator


def read_pem(path: Path) -> bytes:
    """Return a file as UTF-8 with line feeds and without blanks around its lines.

    A file that is not text stays as it is, for its parser to name. Raises `OSError`.
    """
    content = path.read_bytes()
    try:
        lines = decode(content).splitlines()
    except ValueError:
        return content
    return "".join(f"{line.strip()}\n" for line in lines).encode()


def client_context(ca_file: Path | None) -> ssl.SSLContext:
    """Return a context that trusts a file's CAs, or the system's. Raises `OSError`."""
    import ssl  # noqa: PLC0415 - only with TLS

    with _plain(ca_file) as plain:
        return ssl.create_default_context(cafile=plain)


def load_pair(context: ssl.SSLContext, cert_file: Path, key_file: Path | None) -> None:
    """Let a context present a certificate. Raises `OSError`, also for a key with a passphrase."""
    with _plain(cert_file) as certificate, _plain(key_file) as key:
        # Without a password, OpenSSL would ask for one on the terminal and block a script.
        context.load_cert_chain(certificate or cert_file, key, password="")


@contextmanager
def _plain(path: Path | None) -> Iterator[Path | None]:
    """Yield the file, or a private copy in plain form: Python's `ssl` reads only files."""
    if path is None or (content := read_pem(path)).strip() == path.read_bytes().strip():
        yield path
        return
    from tempfile import NamedTemporaryFile  # noqa: PLC0415 - rarely needed

    with NamedTemporaryFile() as copy:
        copy.write(content)
        copy.flush()
        yield Path(copy.name)
