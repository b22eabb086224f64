"""The next step after a failed connection to PostgreSQL.

The driver reports these causes only as text. Tests provoke each of them at a real server.
"""

from __future__ import annotations

from typing import Final

_HINTS: Final = {
    "password authentication failed": "correct the user and the password in store.url, where "
    "@ ? % are written %40 %3F %25",
    "password missing": "write the user and the password into store.url: store.password, "
    "PGPASSWORD and ~/.pgpass are not read",
    '" does not exist': "correct store.url, or create the user and the database: see "
    "`decube manual postgresql#install-servers`",
    'permission denied for database "': "run `GRANT CONNECT ON DATABASE ... TO ...` in PostgreSQL",
    "no pg_hba.conf entry": "allow this machine and user in PostgreSQL's pg_hba.conf; if that "
    "requires encryption, add sslmode=verify-full to store.url",
    "does not support TLS": "turn on TLS in PostgreSQL; on a network that you trust, add "
    "sslmode=disable to store.url",
    "not valid for name": "use a name of the certificate as the host of store.url",
    "invalid peer certificate": "check PostgreSQL's certificate, and name the file of its CA with "
    "sslrootcert=FILE in store.url",
    "invalid value for option": "correct store.url, like "
    "postgres://USER:PASSWORD@HOST:PORT/DATABASE",
}
"""By a phrase of the error. The first match counts."""


def hint_for_postgres_error(message: str) -> str:
    """Return what to do about an error, or "" if its cause is not a known one."""
    return next((hint for phrase, hint in _HINTS.items() if phrase in message), "")
