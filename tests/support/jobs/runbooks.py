"""A cluster with access control, whose team `shop` runs jobs as the ServiceAccount `deployer`."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tests.support.cli import InnerCli
from tests.support.node import DECUBE
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, JOBS, RUNS, TOKENS, USER
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from tests.support.jobs.executor_process import ExecutorProcess
    from tests.support.orchestrator.server import Orchestrator

SHOP: Final = {"namespace": "shop"}
ACCOUNT: Final = "system:serviceaccount:shop:deployer"
LEAK: Final = 'echo "$DECUBE_TOKEN" >"$file.new"; mv "$file.new" "$file.token"'
HOLD: Final = 'until [ -e "$file" ]; do sleep 0.05; done'
_RBAC: Final = "rbac.authorization.k8s.io"


class Member:
    """A user with a token, a REST client and the command."""

    def __init__(self, address: str, token: str) -> None:
        self.token = token
        self.rest = RestClient(address, 30)
        self.rest.token = token
        self.call = self.rest.call
        variables = {"DECUBE_ADDRESS": address, "DECUBE_TOKEN": token}
        self.cli = InnerCli(variables, reason="it sends the token of a user or of a run")

    def publish(self, name: str, script: str = "", **fields: object) -> None:
        """Publish a job of `shop`. By default it runs as `deployer`, with the parameter `file`."""
        job: dict[str, object] = {"name": name, "service_account": "deployer"}
        job["env_vars"] = {"args": [{"name": "file"}]}
        if script:
            job["command"] = ["sh", "-ec", script]
        self.call("POST", JOBS, query=SHOP, body=job | fields)

    def start(self, job: str, file: Path | None = None) -> str:
        """Queue a run of a job of `shop`, and return its id."""
        body = {"job": job, "arguments": {"file": str(file)} if file else {}}
        return str(self.call("POST", RUNS, query=SHOP, body=body)["run"]["id"])

    def run(self, run_id: str) -> dict[str, Any]:
        """Return a run."""
        return dict(self.call("GET", f"{RUNS}/{run_id}")["run"])

    def wait(self, run_id: str) -> dict[str, Any]:
        """Wait for the end of a run, and return it."""
        wait_until(lambda: self.run(run_id)["finished_at"], f"run {run_id} has ended")
        return self.run(run_id)

    def output(self, job: str, *arguments: str) -> str:
        """Run a job of `shop`, which must succeed, and return its log."""
        done = self.cli("jobs", "run", f"shop/{job}", *arguments, "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


class Shop:
    """ada administers the cluster, sam manages `shop`, and rita may only run and read its jobs."""

    def __init__(self, node: Orchestrator) -> None:
        self.node = node
        owner = with_local_token(RestClient(node.rest_address, 30))
        token = owner.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
        self.ada = Member(node.rest_address, token)
        self.ada.call("PUT", ACCESS, body={"is_on": True})
        self.create("/api/v1/namespaces", "shop")
        self.add_account("deployer")
        self.sam = self.add("sam")
        self.bind("admin", "sam")
        self.rita = self.add(
            "rita", {"runs": ["create", "get"], "runs/log": ["get"], "jobs": ["get"]}
        )

    def create(self, path: str, name: str, **fields: object) -> None:
        """Create a Kubernetes object."""
        self.ada.call("POST", f"/kubernetes{path}", body={"metadata": {"name": name}, **fields})

    def add_account(self, name: str) -> None:
        """Create a ServiceAccount of `shop` with the role `edit`."""
        self.create("/api/v1/namespaces/shop/serviceaccounts", name)
        self.bind("edit", f"system:serviceaccount:shop:{name}")

    def bind(self, role: str, user: str, kind: str = "ClusterRole") -> None:
        """Give a user a role in `shop`."""
        self.create(
            f"/apis/{_RBAC}/v1/namespaces/shop/rolebindings",
            f"{role}-{user}",
            roleRef={"apiGroup": _RBAC, "kind": kind, "name": role},
            subjects=[{"kind": "User", "name": user}],
        )

    def add(self, name: str, verbs: dict[str, list[str]] | None = None, *groups: str) -> Member:
        """Create a user, with some verbs on DeCube's resources in `shop`."""
        token = self.ada.call("POST", TOKENS, body={"name": name, "groups": groups})["token"]
        if verbs:
            rules = [
                {"apiGroups": ["decube"], "resources": [resource], "verbs": allowed}
                for resource, allowed in verbs.items()
            ]
            self.create(f"/apis/{_RBAC}/v1/namespaces/shop/roles", name, rules=rules)
            self.bind(name, name, "Role")
        return Member(self.node.rest_address, token)

    def executor_options(
        self, executor: ExecutorProcess, *, isolates: bool = False
    ) -> tuple[str, ...]:
        """Return the options with which an executor serves `shop`, by default sharing /tmp."""
        grant = ("--executor", executor.name, "--namespace", "shop")
        created = self.ada.cli("access", "tokens", "create", *grant, "-o", "json")
        isolation = () if isolates else ("--isolation", "none")
        return *isolation, "--token", json.loads(created.stdout)["token"]


def tools_on_path() -> dict[str, str]:
    """Return the environment of an executor whose jobs find kubectl, helm and decube."""
    programs = (require("kubectl"), require("helm"), Path(DECUBE))
    path = os.pathsep.join((*(str(path.parent) for path in programs), os.environ["PATH"]))
    return {"PATH": path, "HOME": "/nonexistent"}  # so their caches go to the working directory


def leaked_token(file: Path) -> str:
    """Wait until a job has run `LEAK`, and return its token."""
    leaked = Path(f"{file}.token")
    wait_until(leaked.exists, "the job has written its token")
    return leaked.read_text().strip()


def rejection_of(address: str, token: str) -> str:
    """Return why a server rejects a token; "" if it stands for a ServiceAccount."""
    try:
        user = Member(address, token).call("GET", USER)["user"]
    except Unauthenticated as error:
        return error.message
    assert user.startswith("system:serviceaccount:")
    return ""
