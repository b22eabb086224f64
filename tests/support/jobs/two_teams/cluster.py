"""A server with a team that has a canary in everything, and another team beside it.

The first team has two namespaces with the same content. All objects in one are called `bank`, and
the other team puts that name into its requests. Those in the other have the canary as their name,
so a leaked name shows too. The test plays the executors, so runs stay as they are.
"""

from __future__ import annotations

import hashlib
import urllib.request
from base64 import b64encode
from typing import TYPE_CHECKING, Any, Final

from tests.support.jobs.runbooks import Member
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTORS, JOBS, RUNS, TOKENS
from decube.jobs import protocol

if TYPE_CHECKING:
    from tests.support.orchestrator.server import Orchestrator

CANARY: Final = "canary7"
KNOWN: Final = "bank"
OWN: Final = "shop"
STEP: Final = "gate"
SECRET: Final = "KEY"  # noqa: S105 - a name
_RBAC: Final = "rbac.authorization.k8s.io"
_FEATURES: Final = [value for name, value in vars(protocol).items() if name.endswith("_FEATURE")]


def administrator_of(node: Orchestrator) -> Member:
    """Turn access control on, and return the administrator."""
    owner = with_local_token(RestClient(node.rest_address, 30))
    token = owner.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
    ada = Member(node.rest_address, token)
    ada.call("PUT", ACCESS, body={"is_on": True})
    return ada


class Team:
    """A namespace with its users and its executor. `text` is in all that it stores."""

    def __init__(self, node: Orchestrator, ada: Member, name: str, text: str) -> None:
        self.name, self._text, self._node, self._ada = name, text, node, ada
        self._query, self._labels = {"namespace": name}, {"team": text}
        self._content = f"{text} file of {name}".encode()
        self.sha256 = hashlib.sha256(self._content).hexdigest()
        ada.call("POST", "/kubernetes/api/v1/namespaces", body={"metadata": {"name": name}})
        self.admin, self.viewer = self._add_user(name, "admin"), self._add_user(f"{name}-2", "view")
        draft = {
            "name": name,
            "kind": "executor",
            "labels": {f"namespace.decube.io/{name}": "true"},
        }
        self.executor = Member(node.rest_address, ada.call("POST", TOKENS, body=draft)["token"])
        self.session = self.register()["session"]
        self.runs: dict[str, str] = {}
        self.run_token = ""

    def register(self, **fields: object) -> Any:  # noqa: ANN401 - JSON
        """Open a session of the executor, which ends its previous one."""
        registration = {"instance": self._text, "labels": self._labels, "features": _FEATURES}
        return self._execute("POST", "sessions", capacity=9, **registration, **fields)

    def fill(self) -> None:
        """Store one of everything, and leave a run that has failed, one active, one waiting."""
        self._create_kubernetes_objects()
        self._publish()
        self._add_git_source()
        self._upload(self.admin, f"/api/v1/uploads/{self.sha256}/content?namespace={self.name}")
        arguments = {"text": self._text, "password": f"{self._text}-password"}
        for state in ("FAILED", "RUNNING"):
            given = arguments | {"input": f"sha256:{self.sha256}"}
            self.runs[state] = self._call("POST", RUNS, job=self.name, arguments=given)["run"]["id"]
            self._work_on(self.runs[state], state)
        waiting = self.runs["WAITING"] = self._call("POST", RUNS, job="flow")["run"]["id"]
        wait_until(
            lambda: self.admin.run(waiting)["awaiting_approval"], "the workflow awaits approval"
        )
        common = {"name": self.name, "job": self.name, "arguments": {"text": self._text}}
        self._call("POST", "/api/v1/schedules", at="2099-01-01T00:00:00", **common)
        self._call(
            "POST", "/api/v1/triggers", secret=f"{self._text}-" * 8, scheme="github", **common
        )

    def start_run_as_account(self) -> str:
        """Start a run of a job with a new service account, and return its token."""
        self._create("/api/v1", "serviceaccounts")
        self._call("POST", JOBS, name="robot", command=["true"], service_account=self.name)
        self._call("POST", RUNS, job="robot")
        work = self._execute("POST", "work", session=self.session, free=1, wait_seconds=20)
        return str(work["assignments"][0]["environment"][protocol.TOKEN_VARIABLE])

    def finish(self) -> None:
        """End the active run, for which a deletion of the namespace waits, and the session."""
        result = {"run": self.runs["RUNNING"], "attempt": 1, "state": "FAILED", "exit_code": 1}
        self._execute("POST", "reports", session=self.session, reports=[result])
        self.executor.call("DELETE", f"{EXECUTORS}/{self.name}/sessions/{self.session}")

    def _add_git_source(self) -> None:
        """Add a source with a problem: the server fetches nothing from a loopback address."""
        url = f"https://{self._node.rest_address}/{self._text}.git"
        source = {"name": self.name, "url": url, "token": f"{self._text}-token"}
        query = self._query | {"wait": "20"}
        body = source | {"interval_seconds": 3600}
        assert self.admin.call("POST", "/api/v1/jobsources", query=query, body=body)["source"][
            "failure"
        ]

    def _create_kubernetes_objects(self) -> None:
        text, core = self._text, "/api/v1"
        self._create(core, "serviceaccounts")
        self.bind(f"system:serviceaccount:{self.name}:{self.name}", "edit")
        self._create(core, "secrets", stringData={"key": f"{text}-of-kubernetes"})
        self._create(core, "configmaps", data={"key": text})
        self._create(core, "pods", spec={"containers": [{"name": "main", "image": text}]})
        subject = {"kind": "Pod", "namespace": self.name, "name": self.name}
        self._create(core, "events", involvedObject=subject, message=text, type="Warning")
        rule = {"apiGroups": [""], "resources": ["pods"], "resourceNames": [text], "verbs": ["get"]}
        self._create(f"/apis/{_RBAC}/v1", "roles", rules=[rule])

    def _publish(self) -> None:
        text = self._text
        self._call("PUT", f"/api/v1/shared-secrets/{self.name}", value=f"{text}-shared")
        secrets = [
            {"name": SECRET, "description": text},
            {"name": "SHARED", "shared": self.name},
            {"name": "OF_CLUSTER", "kubernetes": {"name": self.name, "key": "key"}},
        ]
        parameters = [
            {"name": "text", "default": text},
            {"name": "password", "secret": True},
            {"name": "input", "type": "file"},
            {"name": "map", "choices_from": {"kind": "configmaps"}},
        ]
        common = {"description": text, "labels": self._labels, "requires": self._labels}
        self._call(
            "POST",
            JOBS,
            name=self.name,
            command=["echo", text],
            env_vars={"secrets": secrets, "args": parameters},
            outputs=["value"],
            results=["*"],
            service_account=self.name,
            choose_machines={},
            **common,
        )
        self._call("PUT", f"{JOBS}/{self.name}/secrets/{SECRET}", value=f"{text}-secret")
        approval = {"groups": ["approvers"], "message": text, "allow_requester": True}
        steps = [
            {"name": STEP, "approval": approval},
            {"name": text, "needs": [STEP], "command": ["echo", text]},
        ]
        self._call("POST", JOBS, name="flow", steps=steps, **common)

    def _work_on(self, run: str, state: str) -> None:
        work = self._execute("POST", "work", session=self.session, free=1, wait_seconds=20)
        (assignment,) = work["assignments"]
        self.run_token = assignment["environment"][protocol.TOKEN_VARIABLE]
        attempt = {"run": run, "attempt": 1}
        self._execute(
            "POST", "reports", session=self.session, reports=[attempt | {"state": "RUNNING"}]
        )
        line = b64encode(f"{self._text} log\n".encode()).decode()
        log = attempt | {"offset": 0, "content": line, "end": state != "RUNNING"}
        self._execute("POST", "logs", appends=[log])
        path = f"{EXECUTORS}/{self.name}/runs/{run}/files/{self.sha256}/content"
        self._upload(self.executor, path)
        file = {"name": self.name, "sha256": self.sha256, "size_bytes": len(self._content)}
        outputs = {"value": self._text}
        self._execute("PUT", f"runs/{run}/artifacts", attempt=1, outputs=outputs, files=[file])
        if state != "RUNNING":
            result = attempt | {"state": state, "exit_code": 1, "reason": self._text}
            self._execute("POST", "reports", session=self.session, reports=[result])

    def _add_user(self, name: str, role: str) -> Member:
        token = self._ada.call("POST", TOKENS, body={"name": name, "groups": ["approvers"]})[
            "token"
        ]
        self.bind(name, role)
        return Member(self._node.rest_address, token)

    def bind(self, user: str, role: str) -> None:
        """Grant a role in the namespace."""
        path = f"{ACCESS}/namespaces/{self.name}/grants"
        self._ada.call("PUT", path, query={"role": role, "user": user})

    def _create(self, root: str, resource: str, **fields: object) -> None:
        body = {"metadata": {"name": self.name, "labels": self._labels}, **fields}
        self.admin.call("POST", f"/kubernetes{root}/namespaces/{self.name}/{resource}", body=body)

    def _call(self, method: str, path: str, /, **body: object) -> Any:  # noqa: ANN401 - JSON
        return self.admin.call(method, path, query=self._query, body=body)

    def _execute(self, method: str, path: str, /, **body: object) -> Any:  # noqa: ANN401 - JSON
        return self.executor.call(method, f"{EXECUTORS}/{self.name}/{path}", body=body)

    def _upload(self, member: Member, path: str) -> None:
        url = f"http://{self._node.rest_address}{path}"
        headers = {
            "Authorization": f"Bearer {member.token}",
            "Content-Type": "application/octet-stream",
        }
        request = urllib.request.Request(url, self._content, headers, method="PUT")
        urllib.request.urlopen(request, timeout=30).close()  # noqa: S310 - the test's server
