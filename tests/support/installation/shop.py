"""A Compose application with PostgreSQL, on three installed machines that Pebble can reach.

The machines reach no registry, so the base image, Buildah and Traefik are made of this machine's
programs. The web server is busybox's, and each request queries the database with psql.
"""

from __future__ import annotations

import http.client
import json
import re
import shutil
import socket
import ssl
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.support.installation.cluster import install_cluster
from tests.support.installation.machines import Lab
from tests.support.network.pebble import DIRECTORY, running_pebble
from tests.support.nodes.images import Image
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release
    from tests.support.network.pebble import Pebble

HOST: Final = "shop.example"
FIRST_OPTIONS: Final = (
    f"--domain {HOST} --enable-ingress --agree-tos "
    f"--acme-directory {DIRECTORY} --acme-trust /media/pebble.pem"
)
BUILDER_LOG: Final = "/root/buildah.log"
"""A line for each call of Buildah: its command, its start and its end."""
_COMPOSE: Final = """
name: shop
services:
  web:
    build: {context: ., target: web}
    ports: ["8000:8000"]
    environment: {DATABASE_URL: "postgres://postgres:${PASSWORD}@db/postgres"}
    depends_on: {db: {condition: service_healthy}}
  db:
    build: {context: ., target: db}
    environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, timeout: 10s}
    deploy: {placement: {constraints: ["node.hostname == ${DATABASE_NODE}"]}}
volumes: {data: }
"""
_DOCKERFILE: Final = """
FROM scratch AS base
COPY base /
ENV PATH=/bin:{programs}

FROM base AS db
COPY --chown=70:70 start-db /var/lib/postgresql/
USER postgres
CMD ["sh", "/var/lib/postgresql/start-db"]

FROM base AS web
COPY www /www
CMD ["sh", "/www/start"]
"""
_START_DATABASE: Final = """set -e; cd /var/lib/postgresql
if [ ! -d data ]; then
  echo "$POSTGRES_PASSWORD" > password
  initdb -D data --auth password --pwfile password --no-sync
  echo 'host all all all password' >> data/pg_hba.conf
  echo 'create table visits (id serial)' | postgres --single -D data postgres
fi
exec postgres -D data -h '*' -k ''
"""
_PAGE: Final = """#!/bin/sh
visit=$(psql -qAtc 'insert into visits default values returning id' "$DATABASE_URL" 2>&1) ||
  printf 'Status: 500 Error\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "{version} $visit"
"""
_BUILDER: Final = f"""#!/bin/bash
began=$EPOCHREALTIME
LD_LIBRARY_PATH=/media/builder/lib /media/builder/program --storage-driver vfs "$@" || exit
echo "$1 $began $EPOCHREALTIME" >> {BUILDER_LOG}
"""
_PREPARE: Final = f"""
mkdir -p /etc/decube/images /etc/containers
cp /media/traefik.tar /etc/decube/images/
echo '{json.dumps({"default": [{"type": "insecureAcceptAnything"}]})}' > /etc/containers/policy.json
cp /media/builder/buildah /usr/local/bin/
"""


class Page(NamedTuple):
    """A response over verified TLS. Its text is the version, and the number of the visit."""

    status: int
    text: str
    certificate: bytes


class Shop:
    """The application's source, its cluster, and its CA. DNS has the two other machines."""

    def __init__(self, lab: Lab, pebble: Pebble) -> None:
        self.lab, self.pebble, self.source = lab, pebble, lab.media / "shop"
        self.leader = next(filter(is_leader, lab.machines))
        self.others = [machine for machine in lab.machines if machine is not self.leader]
        self.builder = self.others[1]
        self._tls = ssl.create_default_context(cadata=pebble.root())
        pebble.add_host(HOST, *(machine.address for machine in self.others))
        records = "".join(f"{machine.address} {HOST}\n" for machine in self.others)
        for machine in lab.machines:
            machine.run(f"cat >> /etc/hosts; {_PREPARE}", records)
        _write_source(self.source, self.others[0].name)

    def edit(self, version: str, start: str = "exec httpd -f -p 8000 -h /www") -> None:
        """Change the line of the source that has the version."""
        page = self.source / "www/cgi-bin/index.cgi"
        page.write_text(_PAGE.format(version=version))
        page.chmod(0o755)
        (self.source / "www/start").write_text(start)

    def deploy(self, options: str = "") -> subprocess.CompletedProcess[str]:
        """Run `decube deploy` on a machine that does not lead."""
        return self.builder.attempt(f"cd /media/shop; decube deploy {options}", timeout_s=1200)

    def fetch(self, node: Machine) -> Page:
        """Request the page from a node. Raises `OSError` and `HTTPException`."""
        with self.lab.switch.entered():
            plain = socket.create_connection((node.address, 443), 30)
        with (
            plain,
            self._tls.wrap_socket(plain, server_hostname=HOST) as secure,
            closing(http.client.HTTPConnection(HOST)) as connection,
        ):
            certificate, connection.sock = secure.getpeercert(binary_form=True), secure
            connection.request("GET", "/")
            with connection.getresponse() as response:
                return Page(response.status, response.read().decode(), certificate or b"")


def is_leader(server: Machine) -> bool:
    """Return whether a server runs the controllers."""
    return bool(re.search(r'"is_leader":\s*true', server.run("decube status -o json")))


@contextmanager
def shop_on_three_machines(directory: Path, release: Release, lifetime_s: int) -> Iterator[Shop]:
    """Install, and join twice. Pebble's certificates have this lifetime."""
    buildah, _ = require("buildah"), require("PostgreSQL")
    with Lab(directory) as lab:
        write_traefik_archive(lab.media)
        (builder := lab.media / "builder" / "lib").mkdir(parents=True)
        for library in _libraries_of(buildah):
            shutil.copy(library, builder)
        shutil.copy(buildah, builder.with_name("program"))
        builder.with_name("buildah").write_text(_BUILDER)
        builder.with_name("buildah").chmod(0o755)
        install_cluster(lab, release.share(lab))
        with (
            lab.switch.entered(),
            running_pebble(directory / "pebble", lifetime_s, needs_eab=False) as pebble,
        ):
            shutil.copy(pebble.trust, lab.media / "pebble.pem")
            yield Shop(lab, pebble)


def write_postgres_root(base: Path, *more_programs: str) -> Path:
    """Write the files of an image with PostgreSQL, and return the directory of its programs."""
    programs = require("PostgreSQL").parent
    Image(files={"etc/passwd": b"root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n"}).unpack(
        base
    )
    files = [
        programs / name for name in ("postgres", "initdb", "psql", "pg_isready", *more_programs)
    ]
    files += [programs.parent / "lib" / name for name in ("plpgsql.so", "dict_snowball.so")]
    for file in files:
        copy_program(file, base)
    shared = Path("usr/share/postgresql", programs.parent.name)
    shutil.copytree("/" / shared, base / shared, ignore=shutil.ignore_patterns("man"))
    return programs


def copy_program(program: Path, base: Path) -> None:
    """Add a program with its libraries to the files of an image."""
    # Only the cache leads to libraries outside of the usual directories.
    for file in (program, *_libraries_of(program), Path("/etc/ld.so.cache")):
        if not (copy := base / file.relative_to("/")).exists():
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)


def _write_source(source: Path, database_node: str) -> None:
    programs = write_postgres_root(source / "base")
    (source / "www/cgi-bin").mkdir(parents=True)
    for name, text in {
        "compose.yaml": _COMPOSE,
        "Dockerfile": _DOCKERFILE.format(programs=programs),
        "start-db": _START_DATABASE,
        ".env": f"PASSWORD=swordfish\nDATABASE_NODE={database_node}\n",
    }.items():
        (source / name).write_text(text)


def _libraries_of(program: Path) -> list[Path]:
    listing = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    return [Path(path) for path in re.findall(r"(/\S+) \(0x", listing)]
