"""Machines for replicated PostgreSQL services, with stand-ins for the two public images."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

import pytest
from tests.support.installation.shop import copy_program, write_postgres_root
from tests.support.no_metadata import NO_METADATA
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines
from tests.support.tools import require
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until
from tools.dist.architectures import host_architecture

from decube.kube.addons.manifests import pinned_images

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path
    from subprocess import CompletedProcess

    from tests.support.nodes.agent import Agent, Cluster

MARKS: Final = [
    pytest.mark.slow,
    pytest.mark.timeout(3600),
    pytest.mark.requires("root", "operators", "PostgreSQL", "decube-compose", "kubectl"),
]
WAIT_S_MAX: Final = 600
_DATA: Final = "/var/lib/postgresql/data"
_PROGRAMS: Final = ("pg_basebackup", "pg_controldata", "pg_ctl", "pg_rewind", "pg_amcheck")
_ENTRY_POINT: Final = b"""#!/bin/sh
set -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /var/run/postgresql; chown -R postgres "$PGDATA" /var/run/postgresql
  chmod 700 "$PGDATA"; chmod 1777 /tmp
  exec gosu postgres "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  export PGUSER="${POSTGRES_USER:-postgres}"
  echo "${POSTGRES_PASSWORD:?}" >/tmp/password
  initdb -U "$PGUSER" --pwfile /tmp/password --no-sync --wal-segsize 1
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  pg_ctl start -o "-c listen_addresses=''"
  [ "$PGUSER" = postgres ] || psql postgres -c "CREATE DATABASE $PGUSER"
  for file in /docker-entrypoint-initdb.d/*; do
    case $file in *.sh) . "$file" ;; *.sql) psql -v ON_ERROR_STOP=1 -f "$file" ;; esac
  done
  pg_ctl stop
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
fi
exec "$@"
"""
_GOSU: Final = (
    b'#!/bin/sh\nshift; exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups "$@"\n'
)


class Shop:
    """The application `shop` of a team, and two members: one deploys, the other may edit."""

    def __init__(self, cluster: Cluster, directory: Path, namespace: str) -> None:
        self.cluster, self.namespace = cluster, namespace
        self.directory = directory / namespace / "shop"
        self.directory.mkdir(parents=True)
        self.owner = as_owner(cluster, reason="only an administrator creates a team")
        self.owner.succeed("teams", "apply", namespace, "--group", namespace)
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        self.deployer = logged_in(cluster, "deploy", namespace).with_variables(PATH=path)
        self.editor = logged_in(cluster, "edit", namespace).with_variables(PATH=path)

    def try_deploy(self, text: str, *options: str) -> CompletedProcess[str]:
        (file := self.directory / "compose.yaml").write_text(text)
        return self.deployer("deploy", "-f", str(file), "-n", self.namespace, *options)

    def deploy(self, text: str, *options: str) -> str:
        done = self.try_deploy(text, "--timeout", f"{WAIT_S_MAX}s", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def attempt(self, command: str, *words: str) -> CompletedProcess[str]:
        """Run a command of the editor. `words` follow a `--`."""
        rest = ("--", *words) if words else ()
        return self.editor(*command.split(), "-n", self.namespace, *rest)

    def run(self, command: str, *words: str) -> str:
        done = self.attempt(command, *words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def query(self, sql: str) -> str:
        """Ask the database by its name and password, from the service `app`."""
        return self.run("apps exec --name shop app", "psql", "-qAtc", sql).strip()

    def objects(self, kind: str) -> dict[str, Any]:
        items = json.loads(self.run(f"get {kind} -o json"))["items"]
        return {item["metadata"]["name"]: item for item in items}

    def detail(self) -> str:
        """Return what `apps status` says about the database."""
        status = json.loads(self.attempt("apps status shop -o json").stdout)
        return str(next(s["detail"] for s in status["services"] if s["name"] == "db"))

    def wait_for(self, text: str) -> None:
        wait_until(lambda: text in self.detail(), f"the database has {text!r}", WAIT_S_MAX)

    def wait_until_whole(self) -> Agent:
        """Return the node of the primary."""
        text = "3 of 3 instances ready, the primary on "

        def primary() -> list[Agent]:
            detail = self.detail()
            return [agent for agent in self.cluster.agents if detail == text + agent.directory.name]

        found: list[Agent] = []
        wait_until(lambda: found.extend(primary()) or found, "it is whole", WAIT_S_MAX)
        return found[0]


@contextmanager
def database_machines(directory: Path, names: Sequence[str]) -> Iterator[Cluster]:
    """Run a server, and nodes that have `postgres:15` and the operator's image."""
    images = database_images(directory / "root")
    path = f"{require('restic').parent}{os.pathsep}{os.environ['PATH']}"
    with patch.dict(os.environ, PATH=path), cluster_of_machines(directory, names) as cluster:
        for agent in cluster.agents:
            for name, image in images.items():
                agent.containerd.add(image, name)
        images.clear()
        yield cluster


def database_images(scratch: Path) -> dict[str, Image]:
    """Return `postgres:15` and the operator's image, by their full names."""
    return {
        "docker.io/library/postgres:15": _postgres_image(scratch),
        pinned_images("postgres")["cnpg-controller-manager"]: _operator_image(),
    }


def _postgres_image(root: Path) -> Image:
    """Return one with the user, the variables, the volume and the first start of the original."""
    programs = write_postgres_root(root, *_PROGRAMS)
    for plugin in ("libpqwalreceiver.so", "amcheck.so"):
        copy_program(programs.parent / "lib" / plugin, root)
    copy_program(require("setpriv"), root)
    paths = (path for path in root.rglob("*") if path.is_file(follow_symlinks=False))
    files = {str(path.relative_to(root)): path.read_bytes() for path in paths}
    files |= {
        "etc/passwd": b"root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n",
        "etc/group": b"root:x:0:\npostgres:x:999:\n",
        "bin/docker-entrypoint.sh": _ENTRY_POINT,
        "bin/gosu": _GOSU,
    }
    settings: dict[str, object] = {
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["postgres"],
        "Env": [f"PATH=/bin:{programs}", f"PGDATA={_DATA}", *_without_metadata()],
        "Volumes": {_DATA: {}},
        "StopSignal": "SIGINT",
    }
    return Image(settings=settings, files=files)


def _operator_image() -> Image:
    manager = f"operator/manager_{host_architecture().debian}"
    files: dict[str, Any] = {manager: (require("operators") / "manager").read_bytes()}
    files["manager"] = manager  # a link
    return Image(_without_metadata(), files=files)


def _without_metadata() -> tuple[str, ...]:
    return tuple(f"{name}={value}" for name, value in NO_METADATA.items())
