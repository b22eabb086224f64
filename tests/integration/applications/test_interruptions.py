"""A rollout ends in the new or in the old revision, whatever happens to its client and leader."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from itertools import islice
from random import Random  # noqa: TID251 - the points have a seed
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.support.effort import tries
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.failover import leader_and_follower
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import as_owner, logged_in
from tests.support.waiting import pause, wait_until

from decube.applications.deployments.lock import LockedApplication, LockLost
from decube.applications.names import labels_of, new_object
from decube.applications.objects import Application
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import SystemClock
from decube.kube.workloads import HELD

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

SEED = 93
NOWHERE = {"deploy": {"placement": {"constraints": ["node.labels.place==here"]}}}


@dataclass
class Shop:
    """An application with two services, and its developer."""

    server: Orchestrator
    cli: InnerCli
    file: Path
    name: str

    def write(self, version: int, *, is_stuck: bool = False) -> tuple[str, ...]:
        """Return the command for a version. The `web` of a stuck one waits for a node."""
        service = {
            "image": f"shop:{version}",
            "environment": {"VERSION": str(version)},
            "healthcheck": {"test": "true"},
        }
        web = service | {"depends_on": ["db"]} | (NOWHERE if is_stuck else {})
        self.file.write_text(
            json.dumps({"name": self.name, "services": {"db": service, "web": web}})
        )
        return "deploy", "-f", str(self.file)

    @contextmanager
    def stuck_deployment(self, version: int) -> Iterator[subprocess.Popen[str]]:
        """Run a block while `db` has a version, and `web` waits for it."""
        with self.cli.start(*self.write(version, is_stuck=True)) as command:
            assert command.stderr is not None
            assert any(line.startswith(("web: starting", "web: 0 of")) for line in command.stderr)
            yield command

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return self.server.kubectl("-n", self.name, *arguments, given=given)

    def operations(self) -> list[dict[str, Any]]:
        """Return its deployments: unfinished ones, and then the newest."""
        path = f"/decube/v1/operations?kind=deployment&namespace={self.name}"
        return list(json.loads(self.kubectl("get", "--raw", path))["operations"])

    def images(self) -> list[str]:
        return self.kubectl("get", "deployments", "-ojsonpath={..containers[*].image}").split()

    def require_running(self, version: int) -> None:
        """Check that exactly this version runs, with its Secrets, and that the status says so."""
        assert self.images() == [f"shop:{version}"] * 2
        secrets = self.kubectl("get", "deployments", "-ojsonpath={..secretRef.name}").split()
        assert len(secrets) == 2
        self.kubectl("get", "secrets", *secrets)

        def status() -> dict[str, Any]:
            return dict(json.loads(self.cli("apps", "status", self.name, "-o", "json").stdout))

        wait_until(lambda: status()["state"] == "ready", "the application is ready")
        assert {service["image"] for service in status()["services"]} == {f"shop:{version}"}


def request_deployment(
    server: Orchestrator, name: str, *objects: dict[str, Any], is_ok: bool = True
) -> str:
    """Send objects to the namespace `default`, and return the response."""
    request = ("create", "--raw", f"/decube/v1/deployments/default/{name}", "-f-")
    return server.kubectl(*request, given=json.dumps({"objects": objects}), is_ok=is_ok)


def new_shop(server: Orchestrator, directory: Path, name: str) -> Shop:
    server.kubectl("create", "namespace", name)
    cli = logged_in(server, "edit", name).with_variables(PATH=str(require("decube-compose").parent))
    return Shop(server, cli, directory / "compose.yaml", name)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


@pytest.mark.effort
@pytest.mark.timeout(tries(quick=300, slow=3000))
def test_client_and_leader_are_killed_at_random_points(
    server: Orchestrator, tmp_path: Path
) -> None:
    shop, chance = new_shop(server, tmp_path, "killed"), Random(SEED)  # noqa: S311 - no secret
    shop.cli.succeed(*shop.write(running := 0))
    for version in range(1, tries(quick=2, slow=50) + 1):
        # A stuck version fails after its timeout, so that points lie in its rollback too.
        is_stuck, earlier = version % 2 == 0, shop.operations()[0]["id"]
        deploy = (*shop.write(version, is_stuck=is_stuck), "--timeout", "3s" if is_stuck else "5m")
        with shop.cli.start(*deploy) as command:
            assert command.stderr is not None
            list(islice(command.stderr, chance.randrange(9 if is_stuck else 5)))
            time.sleep(chance.uniform(0, 0.5))  # noqa: TID251 - the point, and no wait for a state
            command.kill()
            server.kill()
        server.ensure_started()

        wait_until(lambda: shop.operations()[0]["finished_at"], "the rollout has ended", 200)
        if (last := shop.operations()[0])["id"] != earlier:
            was_stored = "is missing" not in str(last["errors"])
            assert (last["phase"] == "Succeeded") == (was_stored and not is_stuck), last
            running = version if last["phase"] == "Succeeded" else running
        shop.require_running(running)


def test_a_damaged_or_missing_revision_deletes_nothing(
    server: Orchestrator, tmp_path: Path
) -> None:
    shop = new_shop(server, tmp_path, "damaged")
    shop.cli.succeed(*shop.write(1))
    with shop.stuck_deployment(2) as command:
        first = json.loads(shop.kubectl("get", "cm/damaged.revision-1", "-ojsonpath={.data.*}"))
        patch = {"data": {"revision": json.dumps(first | {"objects": []})}}
        shop.kubectl("patch", "cm/damaged.revision-1", "-p", json.dumps(patch))
        shop.cli.succeed("status", "operations", "cancel", shop.operations()[0]["id"])
        assert "its ConfigMap was deleted or changed" in command.communicate()[1]
    assert "are damaged" in shop.cli("apps", "rollback", "damaged", "--to", "1").stderr
    with shop.stuck_deployment(3) as command:
        shop.kubectl("delete", "cm/damaged.revision-3")
        assert "its revision 3 is missing or was changed" in command.communicate()[1]
    assert shop.images() == ["shop:3"] * 2
    assert shop.kubectl("get", "secrets", "-oname").count("-env-") == 6


def test_a_deployment_rolls_back_when_the_token_with_its_groups_is_revoked(
    server: Orchestrator, tmp_path: Path
) -> None:
    shop = new_shop(server, tmp_path, "revoked")
    shop.cli.succeed(*shop.write(1))
    owner = as_owner(server, reason="it manages the tokens")
    owner.succeed("access", "grant", "edit", "--group", "developers", "-n", shop.name)
    cli = logged_in(server, "", user="leaver", group="developers")
    leaver = replace(shop, cli=cli.with_variables(PATH=str(require("decube-compose").parent)))
    with leaver.stuck_deployment(2):
        owner.succeed("access", "tokens", "revoke", "--user", "leaver")
        wait_until(lambda: shop.operations()[0]["phase"] == "Cancelled", "it has rolled back")
    assert "the revocation of the token" in str(shop.operations()[0])
    shop.require_running(1)


def test_a_revision_that_an_editor_has_changed_is_not_applied(
    server: Orchestrator, tmp_path: Path
) -> None:
    """The next user's failed deployment or rollback applied it with that user's permissions."""
    shop = new_shop(server, tmp_path, "forged")
    shop.cli.succeed(*shop.write(1))
    text = shop.kubectl("get", "cm/forged.revision-1", "-ojsonpath={.data.*}")
    patch = {"data": {"revision": text.replace("shop:1", "forged:1")}}
    shop.kubectl("patch", "cm/forged.revision-1", "-p", json.dumps(patch))
    done = shop.cli(*shop.write(2, is_stuck=True), "--timeout", "1s")
    assert "a failure will not return to it" in done.stderr
    rollback = ("apps", "rollback", "forged", "--to", "1")
    assert "revision 1 was changed" in shop.cli(*rollback).stderr
    assert "forged:1" not in shop.images()
    shop.cli.succeed(*rollback, "--trust")
    assert shop.images() == ["forged:1"] * 2


def test_a_copy_does_not_return_to_the_revision_of_its_original(
    server: Orchestrator, tmp_path: Path
) -> None:
    """A failed deployment gave it the domains and ports that its restore had left out."""
    shop = new_shop(server, tmp_path, "copy")
    labels = labels_of("copy") | {"decube.io/application-revision": "1"}
    spec = {"type": "LoadBalancer", "ports": [{"port": 7011}]}
    objects = [new_object("Service", "published", labels_of("copy"), spec=spec)]
    revision = {"application": "copy", "namespace": "original", "objects": objects, "number": 1}
    config_map = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "copy.revision-1", "labels": labels},
        "data": {"revision": json.dumps(revision | {"state": "deployed"})},
    }
    shop.kubectl("create", "-f-", given=json.dumps(config_map))
    done = shop.cli(*shop.write(2, is_stuck=True), "--yes", "--timeout", "1s")
    assert "its objects stay for inspection" in done.stderr
    assert "published" not in shop.kubectl("get", "services", "-oname")


def test_the_lock_of_an_old_client_counts(server: Orchestrator, tmp_path: Path) -> None:
    """A client of 0.7.0 takes a lock that has expired, as it can during a long failover."""
    shop = new_shop(server, tmp_path, "locked")
    revision = {"application": "locked", "namespace": "locked", "objects": [], "number": 2}
    labels = {"decube.io/application": "locked", "decube.io/application-revision": "2"}
    renewed = SystemClock().now().replace(year=2999).isoformat()
    config_map = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "locked.revision-2", "labels": labels},
        "data": {"revision": json.dumps(revision | {"state": "deploying", "updated": renewed})},
    }
    with shop.stuck_deployment(1) as command:
        # The Secrets of an unfinished deployment once broke the check of another one's ports.
        spec = {"type": "LoadBalancer", "ports": [{"port": 7010}]}
        request_deployment(server, "b", new_object("Service", "b", labels_of("b"), spec=spec))
        shop.kubectl("create", "-f-", given=json.dumps(config_map))
        assert "revision 2 has replaced it" in command.communicate()[1]
    for arguments in (shop.write(2), ("apps", "remove", "locked")):
        assert "another command is deploying locked" in shop.cli(*arguments).stderr
    assert shop.images() == ["shop:1"] * 2


@pytest.mark.parametrize("method", ["apply", "delete"])
def test_a_write_fails_if_the_takeover_comes_after_its_check(
    server: Orchestrator, method: str
) -> None:
    """The worst moment for a leader to be suspended, which no signal could hit on purpose."""

    async def check(api: KubernetesClient) -> None:
        application, name = Application(api, "default", method), f"fenced-{method}"
        secret = new_object("Secret", name, labels_of(method), data={"key": "AAAA"})
        stored = await application.apply(secret)

        class LostAfterFirstCheck:
            is_lost = False

            async def require_held(self) -> None:
                if self.is_lost:
                    raise LockLost
                await locked.take_over("next-leader")
                self.is_lost = True

        locked = LockedApplication(api, "default", method, cast("Any", LostAfterFirstCheck()))
        changed = secret | {"data": {"key": "BBBB"}}
        with pytest.raises(LockLost):
            await (locked.apply(changed) if method == "apply" else locked.delete(stored))
        assert (await application.get(secret) or {}).get("data") == secret["data"]

    async def main() -> None:
        with closing(KubernetesClient(load_client_config(server.kubeconfig))) as api:
            await check(api)

    asyncio.run(main())


@pytest.mark.parametrize(
    "obj",
    [
        {"kind": "Service"},
        {"kind": "Role", "metadata": {"name": "a", "labels": {"decube.io/application": "a"}}},
        {"kind": "Secret", "metadata": {"name": "a", "labels": {"decube.io/application": "b"}}},
    ],
)
def test_a_request_has_only_objects_of_its_application(
    server: Orchestrator, obj: dict[str, Any]
) -> None:
    assert "objects[0] needs a name of its own" in request_deployment(server, "a", obj, is_ok=False)


def test_a_malformed_workload_is_a_bad_request(server: Orchestrator) -> None:
    """These were internal errors."""
    labels, containers = labels_of("odd", "a"), [{"name": "main", "image": "a"}]

    def spec(**pod: object) -> dict[str, object]:
        template = {"metadata": {"labels": labels}, "spec": {"containers": containers} | pod}
        return {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}

    for odd in (spec() | {"template": "a"}, spec(volumes=None), spec(hostNetwork="a"), spec(a=1)):
        workload = new_object("Deployment", "odd", labels, spec=odd)
        assert "(BadRequest)" in request_deployment(server, "odd", workload, is_ok=False)


def test_workloads_that_no_rollout_could_start_are_an_error(server: Orchestrator) -> None:
    """The twin was skipped by a deployment that succeeded, and the cycle had no timeout."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "a"}]}
    job, twin = (
        new_object("Job", name, labels_of("cycle", "a"), spec={"template": {"spec": pod}})
        for name in ("first", "twin")
    )
    assert "each workload needs" in request_deployment(server, "cycle", job, twin, is_ok=False)
    job["metadata"]["annotations"] = {"decube.io/depends-on": "a"}
    started = json.loads(request_deployment(server, "cycle", job))
    read = ("get", "--raw", f"/decube/v1/deployments/default/cycle/{started['id']}?wait")
    wait_until(lambda: "of a have a cycle" in server.kubectl(*read), "the deployment fails")


@pytest.mark.slow
def test_the_next_leader_does_not_run_a_failed_migration_again(server: Orchestrator) -> None:
    """It took the Jobs and pods that it found for those of an earlier deployment."""
    labels = labels_of("once", "db")
    pod = {"containers": [{"name": "main", "image": "a"}], "nodeSelector": {"once": "db"}}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    db = new_object("Deployment", "once-db", labels, spec=spec)
    stuck = pod | {"restartPolicy": "Never", "nodeSelector": {"once": "nowhere"}}
    spec = {"activeDeadlineSeconds": 1, "template": {"spec": stuck}}
    job = new_object("Job", "once-migrate", labels_of("once", "migrate"), spec=spec)
    job["metadata"]["annotations"] = {"decube.io/depends-on": "db"}
    started = json.loads(request_deployment(server, "once", db, job))
    read = ("get", "--raw", f"/decube/v1/deployments/default/once/{started['id']}?wait")
    wait_until(lambda: "waiting for db" in server.kubectl(*read), "the rollout has begun")

    # This stands for a Job that the first leader has started, and has not seen fail.
    uid = server.kubectl("create", "-f-", "-ojsonpath={.metadata.uid}", given=json.dumps(job))
    server.kubectl("wait", "job/once-migrate", "--for=condition=Failed")
    server.kill()
    server.ensure_started()
    server.kubectl("label", "nodes", "--all", "once=db")
    wait_until(lambda: "migrate failed" in server.kubectl(*read), "the deployment fails", 200)
    assert server.kubectl("get", "job/once-migrate", "-ojsonpath={.metadata.uid}") == uid


@pytest.mark.slow  # The deletion of a namespace takes seconds.
def test_a_new_namespace_does_not_show_the_deployments_of_an_earlier_one(
    server: Orchestrator,
) -> None:
    path = "/decube/v1/deployments/reused/a"
    service = new_object("Service", "a", labels_of("a"), spec={"clusterIP": "None"})
    server.kubectl("create", "namespace", "reused")
    body = json.dumps({"objects": [service]})
    row = json.loads(server.kubectl("create", "--raw", path, "-f-", given=body))["id"]
    listing = ("get", "--raw", "/decube/v1/operations?kind=deployment&namespace=reused")
    wait_until(lambda: "Succeeded" in server.kubectl(*listing), "the deployment has ended")
    server.kubectl("delete", "namespace", "reused")
    server.kubectl("create", "namespace", "reused")
    assert row not in server.kubectl(*listing)
    assert "has no deployment" in server.kubectl("get", "--raw", f"{path}/{row}", is_ok=False)


def test_a_held_workload_of_a_copy_is_not_reported_as_running(server: Orchestrator) -> None:
    labels = labels_of("held", "agent")
    pod = {"containers": [{"name": "main", "image": "a"}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    held = spec | {"template": template | {"spec": pod | {"nodeSelector": {HELD: "true"}}}}
    copy = new_object("DaemonSet", "agent", labels | {HELD: "agent"}, spec=held)
    server.kubectl("create", "-f-", given=json.dumps(copy))
    new = new_object("DaemonSet", "agent", labels, spec=spec)
    assert "daemonset/agent is held" in request_deployment(server, "held", new, is_ok=False)


@pytest.mark.slow
def test_a_suspended_leader_changes_nothing_after_a_later_deployment(tmp_path: Path) -> None:
    """A suspended command woke up, and deleted the Secrets of the revision that ran by then."""
    with leader_and_follower(tmp_path) as (leader, follower), follower.simulated_nodes(1):
        shop = new_shop(follower, tmp_path, "shop")
        shop.cli.succeed(*shop.write(1))
        with shop.stuck_deployment(2) as command:
            pause(leader.pid)
            try:
                follower.kubectl("label", "nodes", "--all", "place=here")
                assert command.communicate()[0].startswith("revision 2 of shop is running")
                assert shop.operations()[0]["attempts"] == 2
                shop.cli.succeed(*shop.write(3))
            finally:
                os.kill(leader.pid, signal.SIGCONT)
        leader.stop()  # All that it still wanted to do has happened then.
        shop.require_running(3)


@pytest.mark.slow
def test_a_deployment_names_the_server_that_is_too_old_for_it(tmp_path: Path) -> None:
    """A leader of 0.7.0 would never start it."""
    (release := tmp_path / "release").mkdir()
    with leader_and_follower(tmp_path, extract_old_program(release, OLDEST_MIXED)) as (_, new):
        shop = new_shop(new, tmp_path, "shop")
        assert "only once all servers are upgraded" in shop.cli(*shop.write(1)).stderr
        assert shop.kubectl("get", "secrets,deployments", "-oname") == ""


def test_a_suspended_command_does_not_call_a_replaced_revision_running(
    server: Orchestrator, tmp_path: Path
) -> None:
    """It printed that its revision is running, and exited with 0."""
    shop = new_shop(server, tmp_path, "suspended")
    with shop.stuck_deployment(1) as command:
        pause(command.pid)
        try:
            server.kubectl("label", "nodes", "--all", "place=here")
            wait_until(lambda: shop.operations()[0]["phase"] == "Succeeded", "the leader finishes")
            shop.cli.succeed(*shop.write(2))
        finally:
            server.kubectl("label", "nodes", "--all", "place-")
            command.send_signal(signal.SIGCONT)
        printed, messages = command.communicate()
    assert (command.returncode != 0, printed) == (True, ""), messages
    assert "revision 2 has replaced it" in messages
    shop.require_running(2)
