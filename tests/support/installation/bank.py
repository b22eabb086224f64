"""Two Compose applications whose databases move money all the time, and a laptop that deploys them.

`bank` has PostgreSQL and a site, `wallet` has SQLite. Each transaction takes from one account, adds
to another and counts itself, so a sound database has balances that add up to 0. Neither has a hook.
"""

from __future__ import annotations

import http.client
import shlex
import socket
import ssl
import tarfile
from contextlib import closing
from typing import TYPE_CHECKING, Final

from tests.support.installation.shop import copy_program, write_postgres_root
from tests.support.nodes.images import Image
from tests.support.orchestrator.image_archives import write_docker_archive
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.laptop import Laptop
    from tests.support.installation.machines import Lab, Machine

HOST: Final = "bank.example"
_ACCOUNTS: Final = 20_000
_BANK: Final = """
name: bank
x-common: &common
  image: {image}
  environment: {{PATH: "/bin:{programs}", PGHOST: db, PGUSER: postgres}}
services:
  web:
    <<: *common
    command: [httpd, -f, -p, "8000", -h, /app/www]
    ports: ["8000:8000"]
    depends_on: {{db: {{condition: service_healthy}}}}
  db:
    <<: *common
    command: [sh, /app/postgres]
    user: "70:70"
    expose: ["5432"]
    volumes: ["data:/data"]
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 2s, timeout: 10s}}
  teller:
    <<: *common
    command: [sh, /app/teller]
    depends_on: {{db: {{condition: service_healthy}}}}
volumes: {{data: {volume}}}
"""
_WALLET: Final = """
name: wallet
services:
  db:
    image: {image}
    command: [sh, /app/sqlite]
    environment: {{PATH: "/bin:/usr/bin"}}
    volumes: ["data:/data"]
    healthcheck: {{test: test -e /data/wallet.db, interval: 2s, timeout: 10s}}
volumes: {{data: {volume}}}
"""
_TRANSFER: Final = (
    f"begin; update accounts set balance = balance - 7 where id = $((RANDOM % {_ACCOUNTS} + 1)); "  # noqa: S608
    f"update accounts set balance = balance + 7 where id = $((RANDOM % {_ACCOUNTS} + 1)); "
    "update transfers set count = count + 1; commit;"
)
_TABLES: Final = (
    "create table accounts (id int primary key, balance int, note text); "
    "create index by_balance on accounts (balance); "
    "create table transfers (count int); insert into transfers values (0);"
)
_SUMS: Final = "select sum(balance), count(*), (select count from transfers) from accounts"
_FILES: Final = {
    "postgres": f"""set -e
if [ ! -d /data/pg ]; then
  initdb -D /data/new --auth trust --data-checksums --no-sync --wal-segsize 1
  echo 'host all all all trust' >> /data/new/pg_hba.conf
  postgres --single -D /data/new postgres <<'SQL'
{_TABLES} create extension amcheck;
insert into accounts select n, 0, md5(n::text) from generate_series(1, {_ACCOUNTS}) n;
SQL
  mv /data/new /data/pg
fi
exec postgres -D /data/pg -h '*' -k ''
""",  # noqa: S608
    "teller": f"""while sleep 1; do
  for n in $(seq 20); do echo "{_TRANSFER}"; done | psql -q -f - -c checkpoint
done
""",
    "sqlite": f"""cd /data
if [ ! -e wallet.db ]; then
  sqlite3 new.db "pragma journal_mode = wal; {_TABLES}
    insert into accounts select value, 0, hex(randomblob(500)) from generate_series(1, {_ACCOUNTS})"
  mv new.db wallet.db
fi
while sleep 0.2; do for n in $(seq 20); do echo "{_TRANSFER}"; done; done |
  sqlite3 -cmd '.timeout 10000' wallet.db
""",  # noqa: S608
    "www/cgi-bin/index.cgi": f"""#!/bin/sh
sums=$(psql -qAtc '{_SUMS}' 2>&1) || printf 'Status: 500 Error\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$sums"
""",
}
_CLIENTS: Final = {
    "bank": "exec -n bank deploy/teller -- psql -qAtc",
    "wallet": "exec -n wallet deploy/db -- sqlite3 -cmd '.timeout 60000' /data/wallet.db",
}
_AMCHECK: Final = (
    "select (select count(*) from verify_heapam('accounts')), "
    "bt_index_check('accounts_pkey', true), bt_index_check('by_balance', true)"
)


def deploy_both(laptop: Laptop, https_options: str, volume: str = "") -> None:
    """Push the image of each application, and deploy it. `volume` defines their volumes."""
    root = laptop.home / "root"
    programs = write_postgres_root(root)
    copy_program(programs.parent / "lib/amcheck.so", root)
    wallet = laptop.home / "wallet-root"
    copy_program(require("sqlite3"), wallet)
    Image().unpack(wallet)
    for name, files, compose, options in (
        ("bank", root, _BANK, https_options and f"--domain {HOST} {https_options}"),
        ("wallet", wallet, _WALLET, ""),
    ):
        for path, text in _FILES.items():
            (file := files / "app" / path).parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            file.chmod(0o755)
        image = push_directory(laptop, name, files)
        text = compose.format(image=image, programs=programs, volume=volume)
        (laptop.home / f"{name}.yaml").write_text(text)
        laptop.run(f"deploy -f {name}.yaml --timeout 10m {options}")


def push_directory(laptop: Laptop, namespace: str, files: Path) -> str:
    """Create a namespace, push some files as its image, and return the reference."""
    with tarfile.open(layer := files.with_suffix(".tar"), "w") as archive:
        archive.add(files, ".")
    write_docker_archive(layer, [layer.read_bytes()])
    manifest = f"{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}}}}}"
    (laptop.home / "namespace.yaml").write_text(manifest)
    laptop.run("apply -f namespace.yaml")
    return laptop.run(f"images push {layer} --name app -n {namespace}").strip()


def count_transfers(laptop: Laptop) -> dict[str, int]:
    """Check the integrity and the sums of both databases, and return their transactions."""
    psql, sqlite = _CLIENTS["bank"], _CLIENTS["wallet"]
    assert laptop.run(f"{psql} {shlex.quote(_AMCHECK)}").strip() == "0||"
    assert laptop.run(f"{sqlite} 'pragma integrity_check'").strip() == "ok"
    counts = {}
    for name, query in _CLIENTS.items():
        total, accounts, counts[name] = map(int, laptop.run(f"{query} '{_SUMS}'").split("|"))
        assert (total, accounts) == (0, _ACCOUNTS)
    return counts


def write_mark(laptop: Laptop, mark: str) -> None:
    """Commit a text to both databases. One that has started empty is sound too, but lacks it."""
    for client in _CLIENTS.values():
        laptop.run(f"{client} \"update accounts set note = '{mark}' where id = 1\"")  # noqa: S608


def read_marks(laptop: Laptop) -> set[str]:
    """Return the texts of `write_mark` that the databases have."""
    query = "'select note from accounts where id = 1'"
    return {laptop.run(f"{client} {query}").strip() for client in _CLIENTS.values()}


def wait_for_transfers(laptop: Laptop) -> dict[str, int]:
    """Wait until both databases have committed more, and return their transactions."""
    before = count_transfers(laptop)
    wait_until(
        lambda: all(n > before[name] for name, n in count_transfers(laptop).items()), "writes"
    )
    return count_transfers(laptop)


def fetch_site(lab: Lab, node: Machine, root_ca: str) -> tuple[str, bytes | None]:
    """Return the page and the certificate that a node serves, over verified TLS."""
    with lab.switch.entered():
        plain = socket.create_connection((node.address, 443), 30)
    tls = ssl.create_default_context(cadata=root_ca)
    with (
        plain,
        tls.wrap_socket(plain, server_hostname=HOST) as secure,
        closing(http.client.HTTPConnection(HOST)) as connection,
    ):
        certificate, connection.sock = secure.getpeercert(binary_form=True), secure
        connection.request("GET", "/")
        with connection.getresponse() as response:
            page = response.read().decode()
            assert response.status == http.HTTPStatus.OK, page
            return page, certificate
