"""A team runs a Compose application on three machines from its laptops, while visitors come.

`pytest -s` shows each deployment.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.installation import gallery
from tests.support.installation.cluster import install_cluster, wait_until_healthy
from tests.support.installation.gallery import BASE_IMAGE, HOST, Visitors
from tests.support.installation.laptop import Laptop
from tests.support.installation.machines import Lab
from tests.support.installation.public_images import write_base_context, write_public_images
from tests.support.installation.shop import is_leader
from tests.support.nodes.builders import private_builder
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [
    pytest.mark.slow,
    pytest.mark.requires("root", "git", "buildah", "PostgreSQL", "nginx and Redis", "traefik"),
    pytest.mark.timeout(5400),
]
CHANGES = 20
MEMBER = "--group developers"


@contextmanager
def alert_receiver(lab: Lab) -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Yield the URL of a webhook, and the problems that it has received."""
    problems: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if message["status"] == "firing":
                problems.extend(alert["problem"] for alert in message["alerts"])
            self.send_response(204)
            self.end_headers()

    with lab.switch.entered():
        server = ThreadingHTTPServer((lab.switch.address, 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://{lab.switch.address}:{server.server_port}/", problems
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


class Team:
    """A cluster in which an administrator has prepared the namespace `gallery`."""

    def __init__(self, stack: ExitStack, directory: Path, release: Release) -> None:
        self._stack, self._release = stack, release
        self.lab = lab = stack.enter_context(Lab(directory))
        lab.cpu_weight = 8  # Starved servers would lose their leadership.
        write_public_images(lab.media / "images", directory / "roots")
        write_traefik_archive(lab.media / "images")
        write_base_context(directory / "base")
        self.server, *_ = install_cluster(lab, release.share(lab))
        for machine in lab.machines:
            machine.run("mkdir -p /etc/decube/images; ln -s /media/images/* /etc/decube/images/")
        url, self.alerts = stack.enter_context(alert_receiver(lab))
        self.server.run(f"""
            decube cluster-secret save /root/cluster-secret.key
            decube addons enable ingress
            decube alerts receivers add ops --webhook {url}
            decube teams apply gallery {MEMBER} --role edit --host {HOST}
            decube access grant deploy --user ci -n gallery
        """)
        self.visitors = Visitors(lab, self.server.run("decube https ca"))
        self.expected = {"code": "v0", "greeting": "g0", "configuration": "c0"}
        self.latest = directory / "origin"
        """The checkout with the newest commit."""
        gallery.create_project(self.latest)

    def add_developer(self, user: str, token_options: str = MEMBER) -> Laptop:
        """Return a laptop with a login, a builder, and a checkout without `.env`."""
        laptop = Laptop(self.lab, self._release.command, user)
        laptop.log_in(self.server, token_options)
        builder = self._stack.enter_context(private_builder("buildah", laptop.home))
        base = self.lab.directory / "base"
        subprocess.run([builder, "build", "--quiet", "--tag", BASE_IMAGE, base], check=True)
        laptop.variables["DECUBE_BUILDER"] = str(builder)
        gallery.clone(self.latest, laptop)
        self.latest = laptop.directory
        return laptop

    def change(self, laptop: Laptop, subject: str, value: str) -> None:
        """Change one of the `expected` values for the next deployment."""
        self.expected[subject] = value
        if subject == "greeting":
            laptop.run(f"apps env set GREETING={value}")
        else:
            files = gallery.code(value) if subject == "code" else gallery.configuration(value)
            gallery.commit(laptop.directory, files)

    def deploy(self, laptop: Laptop, options: str = "") -> None:
        """Deploy, after which each node serves the change, and the status says so."""
        began_s = time.monotonic()
        output = laptop.run(f"deploy {options}")
        sys.stderr.write(f"{laptop.user}, {time.monotonic() - began_s:.0f} s: {output}")
        assert f"is running at https://{HOST}" in output
        self.check_site(laptop)

    def check_site(self, laptop: Laptop) -> None:
        served = tuple(self.expected.values())
        for node in self.lab.machines:
            # A proxy can use its connection to an old pod until that has stopped.
            wait_until(lambda: self.visitors.visit(node) == served, f"{node.name} serves {served}")  # noqa: B023
        assert read_status(laptop)["state"] == "ready"
        assert self.visitors.failures == []

    def wait_for_newest_code(self, upload: str) -> None:
        """Wait until the worker or the task has written the last change to an upload."""
        text = "{code} {greeting}\n".format_map(self.expected)

        def is_written() -> bool:
            return self.visitors.read(f"/uploads/{upload}", self.server)[0] == text

        wait_until(is_written, f"{upload} has {text}", 180)

    def kill_leader(self) -> None:
        leader = next(filter(is_leader, self.lab.machines))
        leader.run("kill -KILL $(systemctl show --value --property=MainPID decube)")


def read_status(laptop: Laptop) -> dict[str, Any]:
    with laptop.start("apps status -o json") as process:
        return dict(json.loads(process.communicate()[0]))


def deploy_until(laptop: Laptop, line: str, disturb: Callable[[Any], None]) -> tuple[int, str]:
    """Disturb a deployment when it prints a line. Return its exit code and its messages."""
    with laptop.start("deploy") as process:
        assert process.stderr
        messages = ""
        while line not in messages:
            next_line = process.stderr.readline()
            assert next_line, messages
            messages += next_line
        disturb(process)
        messages += process.stderr.read()
    return process.returncode, messages


def deploy_first(team: Team) -> None:
    ann = team.add_developer("ann")
    (ann.directory / ".env").write_text("DB_PASSWORD=c6f1d0a4e97b\nGREETING=g0\n")
    team.deploy(ann, f"--domain {HOST}")


def change_many_times(team: Team, bob: Laptop) -> None:
    for number in range(1, CHANGES + 1):
        subject = ("configuration", "greeting", "code")[number % 3]
        team.change(bob, subject, f"{subject}_{number}")
        team.deploy(bob)
    assert {revision["author"] for revision in read_status(bob)["revisions"]} == {"bob"}
    team.wait_for_newest_code("worker")
    team.wait_for_newest_code("report")


def kill_leaders(team: Team, bob: Laptop) -> None:
    """Kill one during a rollout, one together with the command, and one before a rollback."""
    team.change(bob, "code", "despite_failover")
    code, messages = deploy_until(bob, "migrate: running", lambda _: team.kill_leader())
    assert code == 0, messages
    team.check_site(bob)
    wait_until_healthy(team.lab.machines)

    def kill_both(process: subprocess.Popen[str]) -> None:
        process.kill()
        team.kill_leader()

    team.change(bob, "code", "without_client")
    deploy_until(bob, "web: starting", kill_both)
    wait_until_healthy(team.lab.machines)
    wait_until(lambda: read_status(bob)["state"] != "deploying", "the rollout has ended", 600)
    team.check_site(bob)

    # The new worker runs when web fails, so the next leader must take it back.
    broken = gallery.code("broken") | {"app/web": "echo no such module; exit 1"}
    gallery.commit(bob.directory, broken)
    code, messages = deploy_until(bob, "web: exited", lambda _: team.kill_leader())
    assert code != 0
    assert "no such module" in messages
    gallery.revert(bob.directory)
    wait_until_healthy(team.lab.machines)
    team.check_site(bob)
    team.wait_for_newest_code("worker")


def deploy_from_ci_over_a_slow_link(team: Team) -> None:
    ci = team.add_developer("ci", token_options="")
    ci.network = team.lab.switch.add()
    team.lab.switch.limit_rate(ci.network, "1mbit")
    team.change(ci, "code", "from_ci")
    gallery.commit(ci.directory, {"app/assets": os.urandom(2**21).hex()})
    team.deploy(ci)


def check_no_visit_is_lost(team: Team, laptop: Laptop) -> None:
    visits = set(team.visitors.visits)
    query = """sh -c 'psql -qAtc "select id from visits" "$DATABASE_URL"'"""
    assert visits <= set(laptop.run(f"apps exec web -- {query}").split())

    def has_all(upload: str) -> bool:
        return visits <= set(team.visitors.read(f"/uploads/{upload}", team.server)[0].split())

    assert has_all("visits")
    wait_until(lambda: has_all("processed"), "the worker has processed each visit")


def restore_and_deploy(team: Team) -> None:
    """Lose the data, the variables and the options, and get all of them from a backup."""
    cleo = team.add_developer("cleo")
    cleo.run("backups create -n gallery")
    cleo.run("apps remove --volumes --yes")
    cleo.run("delete secret/gallery.variables application/gallery -n gallery")
    cleo.run("backups restore -n gallery")
    wait_until(lambda: read_status(cleo)["state"] == "ready", "the application is back", 600)
    team.change(cleo, "code", "after_restore")
    team.deploy(cleo)
    check_no_visit_is_lost(team, cleo)
    team.wait_for_newest_code("report")


def test_a_team_changes_its_application_and_no_request_fails(
    tmp_path: Path, release: Release
) -> None:
    with ExitStack() as stack:
        team = Team(stack, tmp_path, release)
        deploy_first(team)
        bob = team.add_developer("bob")
        with team.visitors.coming():
            change_many_times(team, bob)
            kill_leaders(team, bob)
            deploy_from_ci_over_a_slow_link(team)
        sys.stderr.write(f"{len(team.visitors.visits)} visits\n")
        assert team.visitors.failures == []
        assert team.alerts == []
        check_no_visit_is_lost(team, bob)
        restore_and_deploy(team)
