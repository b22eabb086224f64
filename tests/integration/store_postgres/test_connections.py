"""How a server reaches PostgreSQL: passwords, rights, TLS and PgBouncer."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.store.backends import Scene, on_postgres, remote, take_events
from tests.support.store.postgres import PostgresNode, pgbouncer, quick_postgres
from tests.support.tools import require
from tools.postgres import PASSWORD

from decube.kit.errors import DecubeError, Invalid
from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from pathlib import Path

    from tools.postgres import Postgres


async def failure(url: str) -> str:
    """Return why a store does not open and what to do, or ""."""
    try:
        async with on_postgres(url):
            return ""
    except DecubeError as error:
        return f"{error.message}; {error.details.get('hint', '')}"


async def test_a_rejected_login_names_the_cause_but_not_the_password(postgres: Postgres) -> None:
    with pytest.raises(Invalid, match="password authentication failed") as raised:
        async with on_postgres(postgres.url.replace(PASSWORD, "hunter2")):
            pass
    assert "hunter2" not in raised.value.message
    assert 'database "decube2" does not exist' in await failure(f"{postgres.url}2")


async def test_usual_mistakes_have_a_next_step(postgres: Postgres) -> None:
    postgres.sql("CREATE DATABASE decube_closed")
    postgres.sql("REVOKE CONNECT ON DATABASE decube_closed FROM public")
    for url, step in {
        postgres.url.replace(PASSWORD, "hunter2"): "correct the user and the password",
        postgres.url.replace(f":{PASSWORD}@", "@"): "PGPASSWORD and ~/.pgpass are not read",
        f"{postgres.url}2": "create the user and the database",
        f"{postgres.url}_closed": "GRANT CONNECT",
        "postgres://127.0.0.1:port/decube": "correct store.url, like",
    }.items():
        assert step in await failure(url)


def test_a_failed_start_has_the_next_step_for_its_cause(postgres: Postgres, tmp_path: Path) -> None:
    """It said to check that PostgreSQL runs."""
    with PostgresNode(tmp_path, postgres.url.replace(f":{PASSWORD}@", "@")) as node:
        node.start()
        assert node.running.wait(60) != 0, node.last_output()
        assert "write the user and the password into store.url" in node.last_output()


async def test_a_publication_of_all_tables_does_not_stop_writes(postgres: Postgres) -> None:
    async with on_postgres(postgres.url) as port, remote(port.address) as store:
        postgres.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        try:
            scene = Scene(store, "", b"published/")
            assert await scene.put("key") < await scene.put("key")
            postgres.sql("DELETE FROM decube.replaced")  # as the writer does after a minute
        finally:
            postgres.sql("DROP PUBLICATION everything")


async def test_a_user_needs_only_its_own_schema(postgres: Postgres) -> None:
    postgres.sql("CREATE DATABASE decube_shared")
    assert "must own the database, or a schema" in await failure(f"{postgres.url}_shared")
    postgres.sql("CREATE SCHEMA decube AUTHORIZATION decube", database="decube_shared")
    assert not await failure(f"{postgres.url}_shared")


async def test_a_later_format_is_rejected(postgres: Postgres) -> None:
    assert not await failure(postgres.url)
    postgres.sql("UPDATE decube.clock SET format = 2")
    assert "upgrade this server" in await failure(postgres.url)


def test_an_unreachable_database_is_named_without_the_password(tmp_path: Path) -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        address = "{}:{}".format(*bound.getsockname())
        url = f"postgres://decube:hunter2@{address}/decube"
        with PostgresNode(tmp_path, url, DECUBE_LOGGING_LEVEL="debug") as node:
            node.start()
            assert node.running.wait(60) == ExitCode.STORE_UNREACHABLE, node.last_output()
            assert f"cannot use PostgreSQL at {address}" in node.last_output()
            assert "hunter2" not in node.last_output()
    cli = InnerCli(
        {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": url}, reason="it needs no server"
    )
    shown = cli("config", "show")
    assert "postgres" in shown.stdout
    assert "hunter2" not in shown.stdout + shown.stderr


@pytest.mark.parametrize(
    "url",
    [
        "postgres://127.0.0.1:1/decube?user=me@domain&password=hunter2",
        "postgres://me:a@hunter2@127.0.0.1:1/decube",
        "mysql://me:hunter2@127.0.0.1:1/decube",
    ],
)
def test_a_malformed_url_is_not_quoted(url: str) -> None:
    cli = InnerCli(
        {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": url}, reason="it needs no server"
    )
    done = cli("config", "show")
    assert done.returncode != 0
    assert "store.url" in done.stderr
    assert "hunter2" not in done.stdout + done.stderr


def certificate(server: Postgres, name: str, issuer: str = "") -> str:
    """Create NAME.crt and NAME.key, and return their path without the suffix."""
    command = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
    command += f" -keyout {name}.key -out {name}.crt"
    if issuer:
        command += f" -CA {issuer}.crt -CAkey {issuer}.key -addext basicConstraints=CA:false"
        command += f" -addext subjectAltName=DNS:{name}"
    arguments = [str(require("openssl")), *command.split()]
    subprocess.run(arguments, cwd=server.directory, check=True, capture_output=True)
    server.own(server.directory / f"{name}.key")
    return str(server.directory / name)


async def test_each_sslmode_verifies_what_it_does_in_libpq() -> None:
    with quick_postgres() as server:
        assert "does not support TLS" in await failure(f"{server.url}?sslmode=require")
        ca, other = certificate(server, "ca"), certificate(server, "other")
        own, client = certificate(server, "localhost", "ca"), certificate(server, "decube", "ca")
        server.sql("CREATE DATABASE decube_cert OWNER decube")
        (server.data / "pg_hba.conf").write_text(
            "local all all trust\nhostssl decube decube 127.0.0.1/32 scram-sha-256\n"
            "hostssl decube_cert decube 127.0.0.1/32 cert\n"
        )
        server.settings |= {"ssl": "on", "ssl_ca_file": f"{ca}.crt"}
        server.settings |= {"ssl_cert_file": f"{own}.crt", "ssl_key_file": f"{own}.key"}
        server.kill()
        server.start()
        url, named = server.url, server.url.replace("127.0.0.1", "localhost")
        for given, cause in {
            url: "",
            f"{url}?sslmode=disable": "no encryption; allow this machine",
            f"{url}?sslmode=require&channel_binding=require": "",
            f"{url}?sslmode=require&sslrootcert={other}.crt": "invalid peer certificate",
            f"{url}?sslmode=verify-ca&sslrootcert={ca}.crt": "",
            f"{url}?sslmode=verify-ca&sslrootcert={other}.crt": "invalid peer certificate",
            f"{url}?sslmode=verify-ca&sslrootcert={ca}.absent": "cannot read sslrootcert",
            f"{url}?sslmode=verify-full&sslrootcert={ca}.crt": "use a name of the certificate",
            f"{named}?sslmode=verify-full&sslrootcert={ca}.crt": "",
            f"{named}?sslmode=verify-full": "its CA with sslrootcert=FILE",
            f"{url}_cert": "requires a valid client certificate",
            f"{url}_cert?sslcert={client}.crt&sslkey={client}.key": "",
        }.items():
            found = await failure(given)
            assert cause in found if cause else not found, f"{given}: {found}"


def test_a_new_server_verifies_a_database_that_is_not_on_loopback(tmp_path: Path) -> None:
    """Without `sslmode` it accepted any server, also without encryption."""

    def failed_start(url: str) -> str:
        with PostgresNode(tmp_path, url) as node:
            node.start()
            assert node.running.wait(60) != 0, node.last_output()
            return node.last_output()

    with quick_postgres() as server:
        url = server.url.replace("127.0.0.1", "db.test") + "?hostaddr=127.0.0.1"
        assert "turn on TLS in PostgreSQL" in failed_start(url)
        ca, own = certificate(server, "ca"), certificate(server, "db.test", "ca")
        server.settings |= {"ssl": "on", "ssl_cert_file": f"{own}.crt"}
        server.settings |= {"ssl_key_file": f"{own}.key"}
        server.kill()
        server.start()
        assert "its CA with sslrootcert=FILE" in failed_start(url)
        with PostgresNode(tmp_path, f"{url}&sslrootcert={ca}.crt") as node:
            node.ensure_started()


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["session", "transaction", "statement"])
async def test_servers_share_a_store_behind_pgbouncer(postgres: Postgres, mode: str) -> None:
    with pgbouncer(postgres, mode) as url:
        async with (
            on_postgres(url) as first,
            on_postgres(url) as second,
            remote(first.address) as one,
            remote(second.address) as two,
        ):
            scenes = [Scene(store, "", b"pooled/") for store in (one, two)]

            async def write_and_read(number: int) -> None:
                revision = await scenes[number % 2].put(f"{number}")
                found = await scenes[1 - number % 2].get(f"{number}")
                assert found is not None
                assert found.mod_revision == revision

            await asyncio.gather(*map(write_and_read, range(200)))
            async with scenes[1].watch(1) as batches:
                events = await take_events(batches, 200)
            assert [event.kv.mod_revision for event in events] == list(range(2, 202))
