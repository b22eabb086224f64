"""A team's Compose project in Git, its developers, and its visitors.

nginx stands before a web service, which writes each visit to PostgreSQL, to a queue in Redis and to
the shared uploads. A worker empties the queue, and a scheduled task writes a report. All of them
say which version of the code they run.
"""

from __future__ import annotations

import http.client
import socket
import ssl
import subprocess
import threading
import time
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.laptop import Laptop
    from tests.support.installation.machines import Lab, Machine

HOST: Final = "gallery.internal"
BASE_IMAGE: Final = "localhost/base:1"
_COMPOSE: Final = """
name: gallery

x-app: &app
  build: .
  init: true
  environment:
    DATABASE_URL: postgres://postgres:${DB_PASSWORD}@db/postgres
    GREETING: ${GREETING}
  networks: [back]

services:
  nginx:
    image: nginx:1
    restart: unless-stopped
    ports: ["80:80"]
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
      - uploads:/srv/uploads:ro
    depends_on: [web]
    networks: [front]
  web:
    <<: *app
    restart: unless-stopped
    volumes: ["uploads:/uploads"]
    healthcheck: {test: "netstat -ltn | grep -q :8000"}
    depends_on: &prepared
      migrate: {condition: service_completed_successfully}
      job_queue: {condition: service_healthy}
    networks: [front, back]
    deploy:
      replicas: 2
      update_config: {order: start-first}
    x-decube:
      tasks:
        report: {schedule: "* * * * *", command: sh /app/report}
  worker:
    <<: *app
    command: sh /app/worker
    restart: unless-stopped
    volumes: ["uploads:/uploads"]
    depends_on: *prepared
    deploy:
      update_config: {order: start-first}
  migrate:
    <<: *app
    command: sh /app/migrate
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1}
    networks: [back]
  job_queue:
    image: redis:7
    restart: unless-stopped
    healthcheck: {test: redis-cli ping}
    networks: [back]

networks:
  front:
  back: {internal: true}

volumes:
  data:
  uploads:
"""
_NGINX: Final = """server {
  listen 80;
  add_header X-Configuration CONFIGURATION;
  location /uploads/ { root /srv; }
  location / { proxy_pass http://web:8000; }
}
"""
_FILES: Final = {
    ".gitignore": ".env\n",
    "compose.yaml": _COMPOSE,
    "Dockerfile": f"FROM {BASE_IMAGE}\nCOPY app /app\n" + 'CMD ["sh", "/app/web"]\n',
    "app/web": "exec httpd -f -p 8000 -h /app/www\n",
    "app/www/cgi-bin/index.cgi": """#!/bin/sh
visit=$(psql -qAtc 'insert into visits default values returning id' "$DATABASE_URL" 2>&1) &&
  queued=$(redis-cli -e -h job_queue lpush visits "$visit" 2>&1) &&
  echo "$visit" >> /uploads/visits || printf 'Status: 500 Error\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$(cat /app/version) $GREETING $visit $queued"
""",
    "app/worker": """trap 'is_stopped=yes' TERM
while [ -z "$is_stopped" ]; do
  visits=$(redis-cli -e -h job_queue rpop visits 100) || exit
  [ -z "$visits" ] || echo "$visits" >> /uploads/processed
  echo "$(cat /app/version) $GREETING" > /uploads/worker
  sleep 1
done
""",
    "app/migrate": """psql -q -v ON_ERROR_STOP=1 "$DATABASE_URL" <<SQL
create table if not exists visits (id serial);
alter table visits add column if not exists $(cat /app/version) text;
SQL
""",
    "app/report": """psql -qAtc 'select count(*) from visits' "$DATABASE_URL" &&
  echo "$(cat /app/version) $GREETING" > /uploads/report
""",
}


def create_project(directory: Path) -> None:
    """Write the first commit, with the code `v0` and the configuration `c0`."""
    directory.mkdir()
    _git(directory, "init", "--quiet")
    commit(directory, _FILES | code("v0") | configuration("c0"))


def code(version: str) -> dict[str, str]:
    """Return a change that gives web, worker, migration and task a new image."""
    return {"app/version": version}


def configuration(name: str) -> dict[str, str]:
    """Return a change of nginx's configuration."""
    return {"nginx.conf": _NGINX.replace("CONFIGURATION", name)}


def commit(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (file := directory / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755 if text.startswith("#!") else 0o644)
    _git(directory, "add", ".")
    _git(directory, "commit", "--quiet", "--message", "Change the gallery")


def revert(directory: Path) -> None:
    _git(directory, "revert", "--no-edit", "HEAD")


def clone(origin: Path, laptop: Laptop) -> None:
    """Give a laptop the committed files, and let it work in their directory."""
    _git(laptop.home, "clone", "--quiet", str(origin), "gallery")
    laptop.directory = laptop.home / "gallery"


def _git(directory: Path, *arguments: str) -> None:
    author = ("-c", "user.name=Developer", "-c", "user.email=developer@example.com")
    subprocess.run([require("git"), *author, *arguments], cwd=directory, check=True, env={})


class Visitors:
    """Request the site from the nodes over verified TLS, and never repeat a request."""

    def __init__(self, lab: Lab, ca: str) -> None:
        self.visits: list[str] = []
        """The number of each visit that the site has confirmed."""
        self.failures: list[str] = []
        self._lab, self._tls = lab, ssl.create_default_context(cadata=ca)

    def read(self, path: str, node: Machine) -> tuple[str, str]:
        """Return a page, and nginx's configuration. Raises `OSError` and `HTTPException`."""
        with self._lab.switch.entered():
            plain = socket.create_connection((node.address, 443), 30)
        with (
            plain,
            self._tls.wrap_socket(plain, server_hostname=HOST) as secure,
            closing(http.client.HTTPConnection(HOST)) as connection,
        ):
            connection.sock = secure
            connection.request("GET", path)
            with connection.getresponse() as response:
                page = response.read().decode()
                if response.status != http.HTTPStatus.OK:
                    raise http.client.HTTPException(response.status, page)
                return page, response.headers["X-Configuration"]

    def visit(self, node: Machine) -> tuple[str, str, str]:
        """Return the code, the greeting and the configuration that serve a visit."""
        page, configuration_name = self.read("/", node)
        version, greeting, number, _ = page.split()
        self.visits.append(number)
        return version, greeting, configuration_name

    @contextmanager
    def coming(self) -> Iterator[None]:
        """Visit each node all the time."""
        stop = threading.Event()

        def keep_visiting(node: Machine) -> None:
            while not stop.wait(0.3):
                try:
                    self.visit(node)
                except (OSError, ValueError, http.client.HTTPException) as error:
                    self.failures.append(f"{time.strftime('%T')} {node.name}: {error!r}")

        threads = [threading.Thread(target=keep_visiting, args=(m,)) for m in self._lab.machines]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()
