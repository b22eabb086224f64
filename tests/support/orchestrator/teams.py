"""Requests of a team's members and of the administrator, and the objects that they send."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.support.orchestrator.kubernetes_requests import response_of
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube import kinds

if TYPE_CHECKING:
    from tests.support.orchestrator.server import Orchestrator

    from decube.client.kubernetes.resource import TypedResource

Json = dict[str, Any]


class Result(NamedTuple):
    """A response, with its warnings in `text`."""

    status: int
    text: str
    body: Json

    def is_denied(self, reason: str = "") -> bool:
        assert (self.status, reason in self.text) == (403, True), self.text[:1000]
        return True

    @property
    def is_ok(self) -> bool:
        assert self.status in (200, 201), self.text[:1000]
        return True


class Member(NamedTuple):
    """A user's requests in one namespace."""

    server: Orchestrator
    token: str
    namespace: str

    def within(self, namespace: str) -> Member:
        return self._replace(namespace=namespace)

    def send(self, method: str, path: str, body: object = None) -> Result:
        return self._send(f"https://{self.server.kubernetes_address}{path}", method, body)

    def send_to_rest_port(self, method: str, path: str, body: object = None) -> Result:
        return self._send(f"http://{self.server.rest_address}/api/v1{path}", method, body)

    def _send(self, url: str, method: str, body: object) -> Result:
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        sent = None if body is None else json.dumps(body)
        with response_of(url, self.token, method, sent, headers) as response:
            decoded = json.loads(response.read())
            text = f"{decoded.get('message', decoded)} {response.getheader('Warning', '')}"
            return Result(response.status, text, decoded)

    def create(self, kind: TypedResource, name: str = "", /, **fields: Any) -> Result:  # noqa: ANN401
        """Create an object, by default with a generated name."""
        names = {"name": name} if name else {"generateName": "any-"}
        item = {**fields, "metadata": names | fields.get("metadata", {})}
        return self.send("POST", kind.path(self.namespace), item)

    def get(self, kind: TypedResource, name: str = "") -> Json:
        return self.send("GET", kind.path(self.namespace, name)).body

    def patch(self, kind: TypedResource, name: str, patch: Json, subresource: str = "") -> Result:
        return self.send("PATCH", kind.path(self.namespace, name, subresource), patch)

    def delete(self, kind: TypedResource, name: str = "", **options: object) -> Result:
        return self.send("DELETE", kind.path(self.namespace, name), options)

    def create_pod(self, name: str = "", container: Json | None = None, **spec: object) -> Result:
        return self.create(kinds.PODS, name, spec=pod_spec(container, **spec))

    def create_ingress(
        self, *hosts: str, annotations: Json | None = None, **spec: object
    ) -> Result:
        metadata = {"annotations": annotations or {}}
        return self.create(
            kinds.INGRESSES, metadata=metadata, spec={"rules": [*map(rule, hosts)], **spec}
        )


class Teams:
    """The administrator of a server, who makes teams."""

    def __init__(self, server: Orchestrator) -> None:
        self.server = server
        self.cli = logged_in(server, "cluster-admin", user="root")
        self.root = Member(server, self.run("access", "tokens", "create", "root"), "")

    def run(self, *arguments: str) -> str:
        done = self.cli(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def add(self, name: str, *options: str) -> Member:
        """Make a team, and return its `admin`, who has its name."""
        self.run("teams", "apply", name, "--user", name, *options)
        member = Member(self.server, self.run("access", "tokens", "create", name), name)
        wait_until(lambda: member.get(kinds.SERVICE_ACCOUNTS, "default")["kind"] != "Status", name)
        return member

    def add_ordinary_namespace(self, name: str) -> Member:
        assert self.root.create(kinds.NAMESPACES, name).is_ok
        return self.root.within(name)


def pod_spec(container: Json | None = None, **spec: object) -> Json:
    return {"containers": [{"name": "main", "image": "any", **(container or {})}], **spec}


def workload_spec(replicas: int | None = None, **spec: object) -> Json:
    labels = {"app": "any"}
    template = {"metadata": {"labels": labels}, "spec": pod_spec(None, **spec)}
    count = {} if replicas is None else {"replicas": replicas}
    return {"selector": {"matchLabels": labels}, "template": template, **count}


def backend(service: str = "web") -> Json:
    return {"service": {"name": service, "port": {"number": 80}}}


def rule(host: str, path: str = "/", service: str = "web") -> Json:
    paths = [{"path": path, "pathType": "Prefix", "backend": backend(service)}]
    return {"host": host, "http": {"paths": paths}}
