"""`database.sh` on the files of a real PostgreSQL, with the shell and the tools of Alpine."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tools import ROOT, require

from decube.applications.compose.databases.translation import OWN_SETTINGS

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "PostgreSQL", "busybox", "setpriv")]
_SCRIPT = ROOT / "src/decube/applications/databases/database.sh"
_GOSU = 'user=$1; shift; exec setpriv --reuid "$user" --regid "$user" --clear-groups "$@"'


class Files:
    """A service's volume with a database, and the empty one of an instance."""

    def __init__(self, directory: Path) -> None:
        programs, tools = require("PostgreSQL").parent, directory / "bin"
        self._directory = directory
        self._variables = {
            "PATH": f"{tools}:{programs}",
            "VOLUME": f"{directory}/data",
            "PGDATA": f"{directory}/data",
            "INSTANCE": f"{directory}/instance/pgdata",
            "POSTGRES_MAJOR": programs.parent.name,
            "OWN_SETTINGS": OWN_SETTINGS.pattern,
        }
        tools.mkdir()
        subprocess.run([require("busybox"), "--install", "-s", tools], check=True)
        (tools / "gosu").write_text(
            f"#!/bin/sh\n{_GOSU.replace('setpriv', str(require('setpriv')))}\n"
        )
        (tools / "gosu").chmod(0o755)
        shutil.chown(directory, "postgres")
        self.run("gosu postgres initdb --no-sync --wal-segsize 1")

    def attempt(self, script: str, given: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [require("busybox"), "sh", "-c", f"export POSTGRES_UID=$(id -u postgres); {script}"],
            input=given,
            env=self._variables,
            cwd=self._directory,
            capture_output=True,
            text=True,
            check=False,
        )

    def run(self, script: str, given: str = "") -> str:
        done = self.attempt(script, given)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def query(self, sql: str) -> str:
        return self.run("gosu postgres postgres --single -c exit_on_error=on postgres", sql)

    def convert(self, mode: str, data: str = "$PGDATA") -> subprocess.CompletedProcess[str]:
        # Only a container has that device, and a flush of the host's file system can take long.
        script = _SCRIPT.read_text().replace("/dev/termination-log", "/dev/null")
        return self.attempt(f"PGDATA={data} sh -s {mode}", script.replace("sync -f", "ls"))


@pytest.fixture
def files() -> Iterator[Files]:
    with tempfile.TemporaryDirectory() as directory:  # The user postgres cannot reach `tmp_path`.
        yield Files(Path(directory))


def test_the_data_and_the_settings_survive_both_directions(files: Files) -> None:
    files.query("CREATE TABLE orders AS SELECT 'socks' AS item")
    files.query("ALTER SYSTEM SET work_mem = '7MB'")
    files.query("ALTER ROLE postgres SET synchronous_commit = remote_apply")
    settings = files.run("cat data/*.conf")
    assert (done := files.convert("replicate", "$PGDATA/")).returncode == 0, done.stderr
    files.run("rm -r data")
    assert (done := files.convert("unreplicate")).returncode == 0, done.stderr
    assert files.run("cat data/*.conf").split() == settings.split()
    files.run("chown postgres data; chmod 700 data")  # as the image's entry point does
    assert "socks" in files.query("SELECT * FROM orders")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("ALTER SYSTEM SET synchronous_commit = off", "lose commits with synchronous_commit=off"),
        ("ALTER SYSTEM SET synchronous_standby_names = ''", "RESET synchronous_standby_names"),
        ("ALTER DATABASE postgres SET synchronous_commit = local", "of its roles and databases"),
    ],
)
def test_stored_settings_that_would_lose_commits_stop_the_conversion(
    files: Files, change: str, message: str
) -> None:
    """Only the service's command was checked, so such a database replicated asynchronously."""
    files.query(change)
    done = files.convert("replicate")
    assert done.returncode != 0
    assert message in done.stderr


def test_a_used_volume_without_a_database_gets_no_empty_one(files: Files) -> None:
    """With a new PGDATA, an empty database replaced the one in the image's own volume."""
    files.run("rm -r data/*")
    done = files.convert("replicate")
    assert done.returncode != 0
    assert "the volume has no database" in done.stderr
