"""The leader drains a simulated node for a user who has only the permissions of `kubectl drain`."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.drains import (
    CORDON_RULES,
    DRAIN_RULES,
    NODE,
    add_protected_pod,
    apply,
    budget,
    is_cordoned,
    pod,
    pods_on_node,
    role,
)
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.impersonation import impersonation_headers
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.drains.client import request_drain
from decube.drains.types import DrainRequest
from decube.installation.updater.draining import RebootDrain
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid
from decube.machine_updates.types import Work

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Iterator

    from tests.support.cli import Cli

INVALID, UNAVAILABLE = 2, 7
BUDGET = "pod default/held must wait: The disruption budget held needs 1 healthy pods"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    directory = tmp_path_factory.mktemp("drains")
    with Orchestrator(directory, DECUBE_ACCESS_AUDIT_OUTPUT=str(directory / "audit.log")) as server:
        server.ensure_started()
        with server.simulated_nodes(2):
            yield server


@pytest.fixture
def server(cluster: Orchestrator) -> Iterator[Orchestrator]:
    apply(cluster, role("drainer", DRAIN_RULES))
    yield cluster
    cluster.kubectl("uncordon", NODE)
    cluster.kubectl("delete", "jobs,pdb,pods", "--all", "--force")


@pytest.fixture
def ann(server: Orchestrator) -> Cli:
    return logged_in(server, "drainer", user="ann")


@contextmanager
def blocked_drain(server: Orchestrator, user: Cli) -> Iterator[subprocess.Popen[str]]:
    """Run a command until it says that a budget blocks its drain."""
    add_protected_pod(server)
    with user.start("drain", NODE, "--force") as command:
        assert command.stderr is not None
        assert any(BUDGET in line for line in command.stderr)
        yield command


def as_node(server: Orchestrator, name: str) -> closing[KubernetesClient]:
    headers = impersonation_headers(f"system:node:{name}", ["system:nodes"], ())
    return closing(
        KubernetesClient(load_client_config(server.kubeconfig)._replace(headers=headers))
    )


def test_a_drain_needs_the_options_of_its_pods_and_is_audited_with_its_user(
    server: Orchestrator, ann: Cli
) -> None:
    apply(server, pod("alone"))
    rejected = ann("drain", NODE)
    assert (rejected.returncode, "--force for default/alone" in rejected.stderr) == (INVALID, True)
    assert not is_cordoned(server)

    drained = json.loads(ann.succeed("drain", NODE, "--force", "-o", "json"))
    assert drained == {"node": NODE, "accepts_pods": False, "evicted": ["default/alone"]}
    assert (is_cordoned(server), pods_on_node(server)) == (True, [])
    assert ann.succeed("drain", f"node/{NODE}", "--undo") == f"node/{NODE} accepts pods again\n"

    def users() -> set[tuple[str, str]]:
        *lines, _unfinished = (server.directory / "audit.log").read_text().split("\n")
        evictions = [e for e in map(json.loads, lines) if e.get("resource") == "pods/eviction"]
        return {(e["user"], e["authentication"]) for e in evictions if e["name"] == "alone"}

    wait_until(users, "the thread of the audit log has written the eviction")
    assert users() == {("ann", "internal")}


def test_a_user_who_cannot_see_volumes_is_warned_about_claims(
    server: Orchestrator, ann: Cli
) -> None:
    """A pod with a local volume was evicted without a word, and could start nowhere."""
    database = pod("database")
    database["spec"]["volumes"] = [{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}]
    apply(server, database)
    assert "cannot start elsewhere: default/data" in ann("drain", NODE, "--force").stderr


def test_a_budget_holds_its_pod_until_the_timeout_but_no_other(
    server: Orchestrator, ann: Cli
) -> None:
    add_protected_pod(server)
    done = ann("drain", NODE, "--force", "--timeout", "12s")
    assert done.returncode == UNAVAILABLE
    assert f"could not be evicted in 12 s: {BUDGET}" in done.stderr
    assert is_cordoned(server)
    wait_until(lambda: pods_on_node(server) == ["held"], "the other pod is gone")


def test_a_drain_outlasts_its_command(server: Orchestrator, ann: Cli) -> None:
    with blocked_drain(server, ann) as command:
        command.kill()
    server.kubectl("delete", "pdb", "held")
    wait_until(lambda: not pods_on_node(server), "the eviction")


def test_a_replaced_pod_counts_as_gone_and_its_replacement_stays(
    server: Orchestrator, ann: Cli
) -> None:
    with blocked_drain(server, ann) as command:
        server.kubectl("replace", "--force", "-f", "-", given=json.dumps(pod("held")))
        output, _ = command.communicate(timeout=60)
    assert (command.returncode, "pod default/held evicted" in output) == (0, True)
    assert pods_on_node(server) == ["held"]


def test_an_uncordon_ends_a_drain(server: Orchestrator, ann: Cli) -> None:
    with blocked_drain(server, ann) as command:
        ann.succeed("drain", NODE, "--undo")
        _, errors = command.communicate(timeout=60)
    assert f"{NODE} is not drained: somebody has uncordoned {NODE}" in errors
    assert (command.returncode != 0, is_cordoned(server)) == (True, False)


def test_a_drain_is_listed_and_cancelled_like_all_operations(
    server: Orchestrator, ann: Cli
) -> None:
    with blocked_drain(server, ann) as command:
        listed = ann.succeed("status", "operations", "list", "--unfinished", "-o", "json")
        (drain,) = json.loads(listed)["operations"]
        assert (drain["subject"], drain["user"], drain["total"]) == (NODE, "ann", 2)
        assert BUDGET in drain["stall"]
        ann.succeed("status", "operations", "cancel", drain["id"])
        _, errors = command.communicate(timeout=60)
    assert (command.returncode, "ann has cancelled it" in errors) == (1, True)
    assert is_cordoned(server)


def test_a_drain_ends_with_the_token_whose_groups_it_has(server: Orchestrator) -> None:
    """It went on with the roles of these groups."""
    owner = as_owner(server, reason="it manages the tokens")
    owner.succeed("access", "grant", "drainer", "--group", "operators")
    with blocked_drain(server, logged_in(server, "", user="leaver", group="operators")):
        owner.succeed("access", "tokens", "revoke", "--user", "leaver")

        def errors() -> str:
            listed = json.loads(owner.succeed("status", "operations", "list", "-o", "json"))
            return str([drain for drain in listed["operations"] if drain["user"] == "leaver"])

        wait_until(lambda: "the revocation of the token" in errors(), "the drain is cancelled")


def test_a_retirement_waits_for_its_drain(server: Orchestrator) -> None:
    add_protected_pod(server)
    done = logged_in(server, "cluster-admin")("nodes", "retire", NODE, "--yes", "--timeout", "12s")
    assert (done.returncode, BUDGET in done.stderr) == (UNAVAILABLE, True)
    assert f"{NODE} is not retired" in done.stderr


def test_a_pod_that_the_server_cannot_evict_fails_the_drain(server: Orchestrator, ann: Cli) -> None:
    """The status 500 of a ready server is no outage."""
    apply(server, pod("twice"), budget("first", "twice"), budget("second", "twice"))
    server.kubectl("wait", "pod/twice", "--for=condition=Ready")
    done = ann("drain", NODE, "--force")
    assert "pod default/twice cannot be evicted: This pod has more than one" in done.stderr
    assert done.returncode == 1


def test_nobody_gains_a_permission_by_a_drain(server: Orchestrator, ann: Cli) -> None:
    with blocked_drain(server, ann) as command:
        apply(server, role("drainer", CORDON_RULES))
        server.kubectl("delete", "pdb", "held")
        _, errors = command.communicate(timeout=60)
    assert 'User "ann" cannot create resource "pods/eviction"' in errors
    assert "held" in pods_on_node(server)

    ann.succeed("drain", NODE, "--undo")
    assert "pods/eviction" in ann("drain", NODE, "--force").stderr
    assert "forbidden" in logged_in(server, "edit")("drain", NODE, "--force").stderr
    assert not is_cordoned(server)


def add_job(server: Orchestrator) -> None:
    template = pod("report")
    template["metadata"] = {"annotations": {"simulation.decube.io/run-seconds": "3600"}}
    spec = {"template": {key: template[key] for key in ("metadata", "spec")}}
    template["spec"]["restartPolicy"] = "Never"
    apply(
        server,
        {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "report"}, "spec": spec},
    )
    wait_until(lambda: pods_on_node(server), "the pod of the Job")


def finish_pod(server: Orchestrator, name: str) -> None:
    patch = '--patch={"status":{"phase":"Succeeded"}}'
    server.kubectl("patch", "pod", name, "--subresource=status", patch)


def test_the_pod_of_a_job_is_evicted_unless_the_drain_waits_for_jobs(
    server: Orchestrator, ann: Cli
) -> None:
    add_job(server)
    (name,) = pods_on_node(server)
    waited = ann("drain", NODE, "--wait-for-jobs", "--timeout", "1s")
    assert f"pod default/{name} of a Job still runs" in waited.stderr
    assert (waited.returncode, pods_on_node(server)) == (UNAVAILABLE, [name])
    assert f"pod default/{name} evicted" in ann.succeed("drain", NODE)


async def advance_until(drain: RebootDrain, blocker: str) -> None:
    async with asyncio.timeout(60):
        while await drain.advance() != blocker:  # Each call waits for a change.
            pass


async def test_a_node_has_itself_drained_for_a_reboot_after_its_jobs(server: Orchestrator) -> None:
    add_job(server)
    (name,) = pods_on_node(server)
    with as_node(server, NODE) as api:
        drain = RebootDrain(api, NODE, Work(action="reboot"))
        await drain.check()
        await advance_until(
            drain, f"pod default/{name} of a Job still runs (--force does not wait for Jobs)"
        )
        finish_pod(server, name)
        await advance_until(drain, "")
        assert (is_cordoned(server), pods_on_node(server)) == (True, [name])
        assert await drain.set_cordon(is_cordoned=False) == ""
        with pytest.raises(Conflict, match="uncordoned"):
            await drain.advance()


async def test_a_node_cancels_its_own_drain_and_drains_no_other(server: Orchestrator) -> None:
    add_protected_pod(server)
    with as_node(server, NODE) as api:
        with pytest.raises(Invalid, match="its drain needs --force for default/free"):
            await RebootDrain(api, NODE, Work(action="reboot")).check()
        with pytest.raises(Denied):
            await request_drain(api, "simulated-1", DrainRequest())

        drain = RebootDrain(api, NODE, Work(action="reboot", force=True))
        await advance_until(drain, f"{BUDGET} and has 1 currently")
        await drain.cancel()
        with pytest.raises(DecubeError, match=f"system:node:{NODE} has cancelled it"):
            await drain.advance()
