"""A team publishes the release and the dump of `examples/runbooks`, and runs them on real pods."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.jobs.examples import RUNBOOKS, publish, step_states, succeed
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import Member, Shop, tools_on_path
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

# They write and check a "dump" of all byte values. That of `cut` ends early, without an error.
STAND_INS = {
    "content": bytes(range(256)) * 4096,
    "bin/pg_dump": b"""#!/bin/sh
        case $5 in shop) cat /content;; cut) head -c 9 /content;; *) echo half; exit 1;; esac""",
    "bin/pg_restore": b"#!/bin/sh\nexec cmp /content",
}


class Team(NamedTuple):
    """sam is `admin` of the namespace, ed has `edit` and may approve, and vi has `view`."""

    cluster: Cluster
    sam: Member
    ed: Member
    vi: Member

    def add_image(self, name: str, image: Image) -> None:
        self.cluster.agents[0].containerd.add(image, name)

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return self.cluster.kubectl("-n", "shop", *arguments, given=given)

    def run_database(self, name: str, image: Image, *probe: str) -> None:
        self.add_image(f"localhost/{name}:1", image)
        container = {"name": "db", "image": f"localhost/{name}:1"}
        container |= {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}
        if probe:
            container |= {"readinessProbe": {"exec": {"command": probe}, "periodSeconds": 1}}
        metadata = {"name": name, "labels": {"app": "postgres"}}
        spec = {"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        self.kubectl("create", "-f", "-", given=json.dumps(pod))
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=55s")

    def dump(self, pod: str, database: str) -> tuple[str, str]:
        run_id = succeed(self.ed, "jobs", "run", "shop/dump", f"pod={pod}", f"database={database}")
        return run_id, self.ed.wait(run_id)["state"]

    def release(self, image: str, decision: str) -> tuple[str, str]:
        run_id = succeed(self.sam, "jobs", "run", "shop/release", "app=web", f"image={image}")
        wait_until(lambda: self.vi.run(run_id).get("awaiting_approval"), "it awaits approval")
        assert "OLD=main=localhost/web:" in self.ed.cli("jobs", "steps", run_id).stderr
        assert self.sam.cli("jobs", decision, run_id).returncode
        succeed(self.ed, "jobs", decision, run_id)
        return run_id, self.vi.wait(run_id)["state"]

    def images(self) -> str:
        return self.kubectl("get", "deployment/web", "-o", "jsonpath={..image}")


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    directory, tools = tmp_path_factory.mktemp("runbooks"), tools_on_path()
    with (
        cluster_of_one(directory) as cluster,
        closing(ExecutorProcess(directory / "executor", cluster.rest_address)) as executor,
    ):
        shop = Shop(cluster)
        executor.start(*shop.executor_options(executor), environment=tools)
        ed, vi = shop.add("ed", None, "release-managers"), shop.add("vi")
        shop.bind("edit", "ed")
        shop.bind("view", "vi")
        for name in ("release", "dump"):
            assert publish(shop.sam, name, "-n", "shop").endswith(f"job/shop/{name} created")
        yield Team(cluster, shop.sam, ed, vi)


def test_a_release_needs_its_approval_and_is_rolled_back_if_it_fails(team: Team) -> None:
    for tag in (1, 2):
        team.add_image(f"localhost/web:{tag}", Image())
    containers = [
        {"name": name, "image": "localhost/web:1", "imagePullPolicy": "Never"}
        for name in ("main", "sidecar")
    ]
    labels, pod = {"app": "web"}, {"containers": containers, "terminationGracePeriodSeconds": 0}
    spec = {"selector": {"matchLabels": labels}}
    spec["template"] = {"metadata": {"labels": labels}, "spec": pod}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    team.kubectl("create", "-f", "-", given=json.dumps(web))

    run_id, state = team.release("localhost/web:2", "reject")
    assert (state, step_states(team.vi, run_id)) == ("FAILED", [("inspect", "SUCCEEDED")])
    assert team.release("localhost/web:2", "approve")[1] == "SUCCEEDED"
    assert team.images() == "localhost/web:2 localhost/web:1"

    team.kubectl("patch", "deployment/web", "-p", '{"spec": {"progressDeadlineSeconds": 2}}')
    run_id, state = team.release("localhost/web:missing", "approve")
    assert state == "FAILED"
    assert step_states(team.vi, run_id)[1:] == [("deploy", "FAILED"), ("rollback", "SUCCEEDED")]
    assert team.images() == "localhost/web:2 localhost/web:1"


def test_only_a_complete_dump_becomes_a_result(team: Team, tmp_path: Path) -> None:
    team.run_database("stand-in", Image(files=STAND_INS))
    run_id, state = team.dump("stand-in", "shop")
    assert state == "SUCCEEDED", succeed(team.ed, "jobs", "logs", run_id)
    download = ("jobs", "download", run_id, "--to", str(tmp_path))
    assert "only users who may run it" in team.vi.cli(*download).stderr
    succeed(team.ed, *download)
    assert (tmp_path / "shop.dump").read_bytes() == STAND_INS["content"]
    for database in ("missing", "cut"):
        run_id, state = team.dump("stand-in", database)
        assert (state, succeed(team.vi, "jobs", "files", run_id, "-o", "name")) == ("FAILED", "")


def test_diff_and_delete_find_the_namespace_as_apply_does(team: Team) -> None:
    text = (RUNBOOKS / "dump.yaml").read_text().replace(": dump", ": other")
    arguments = ("-f", "-", "-n", "shop")
    assert "job/shop/other created" in succeed(team.sam, "apply", *arguments, typed=text)
    assert not succeed(team.sam, "diff", *arguments, typed=text)
    assert "job/shop/other deleted" in succeed(team.sam, "delete", *arguments, typed=text)
    denied = team.sam.cli("apply", *arguments, typed="{name: plain, command: [id]}")
    assert "write `namespace: shop` in the file" in denied.stderr


def postgres_image() -> Image:
    """Return an image with this machine's PostgreSQL, which keeps its paths."""
    directory = require("PostgreSQL").parent
    names = ("postgres", "initdb", "pg_dump", "pg_restore", "pg_isready", "psql")
    modules = (directory.parent / "lib" / name for name in ("plpgsql.so", "dict_snowball.so"))
    programs = [*(directory / name for name in names), *modules]
    linked = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=True).stdout
    libraries = map(Path, re.findall(r"(/\S+) \(0x", linked))
    shared = Path("/usr/share/postgresql", directory.parent.name).rglob("*")
    others = ("/usr/share/zoneinfo/UTC", "/etc/ld.so.cache")
    sources = (*programs, *libraries, *shared, *map(Path, others))
    files = {str(path)[1:]: path.read_bytes() for path in sources if path.is_file()}
    files["etc/passwd"] = b"postgres:x:70:70::/:/bin/sh\n"
    script = "initdb --no-sync --locale C && exec postgres -k /data"
    variables = [f"PATH={directory}:/bin", "PGDATA=/data/db", "PGHOST=/data"]
    return Image(
        settings={"User": "70", "Env": variables, "Cmd": ["sh", "-c", script]}, files=files
    )


@pytest.mark.slow
def test_the_dump_of_a_real_postgresql_can_be_restored(team: Team, tmp_path: Path) -> None:
    team.run_database("postgres", postgres_image(), "pg_isready")

    def sql(database: str, query: str) -> str:
        return team.kubectl("exec", "postgres", "--", "psql", "-At", "-c", query, database).strip()

    sql("postgres", "CREATE DATABASE shop")
    sql("postgres", "CREATE DATABASE copy")
    sql("shop", "CREATE TABLE orders AS SELECT n, md5(n::text) FROM generate_series(1, 100000) n")
    run_id, state = team.dump("postgres", "shop")
    assert state == "SUCCEEDED", succeed(team.ed, "jobs", "logs", run_id)
    succeed(team.ed, "jobs", "download", run_id, "--to", str(tmp_path))
    restore = ("-n", "shop", "exec", "-i", "postgres", "--", "pg_restore", "--dbname", "copy")
    with (tmp_path / "shop.dump").open("rb") as dump:
        environment = team.cluster.client_environment()
        subprocess.run([require("kubectl"), *restore], stdin=dump, env=environment, check=True)
    checksum = "SELECT count(*), md5(string_agg(md5, '' ORDER BY n)) FROM orders"
    assert sql("copy", checksum) == sql("shop", checksum)

    nightly = ("nightly", "dump", "pod=postgres", "database=shop", "--cron", "0 3 * * *")
    succeed(team.ed, "jobs", "schedule", "create", "-n", "shop", *nightly)
    run_id, state = team.dump("postgres", "missing")
    assert (state, succeed(team.vi, "jobs", "files", run_id, "-o", "name")) == ("FAILED", "")
    assert 'database "missing" does not exist' in succeed(team.vi, "jobs", "logs", run_id)
