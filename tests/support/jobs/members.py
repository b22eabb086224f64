"""Two teams on one server with access control, and their members."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.users import with_token

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, TOKENS

if TYPE_CHECKING:
    from tests.support.node import NodeProcess


class Member:
    """A user with a token, a REST client and the command."""

    def __init__(self, node: NodeProcess, token: str) -> None:
        self.rest = RestClient(node.rest_address, 30)
        self.rest.token = token
        self.call = self.rest.call
        self.cli = with_token(node, token)

    def jobs(self, *arguments: str, typed: str = "", code: int = 0) -> str:
        """Run `decube jobs`, and return its output, or its errors if it must fail."""
        done = self.cli("jobs", *arguments, typed=typed)
        assert done.returncode == code, done.stderr
        return (done.stderr if code else done.stdout).strip()

    def publish(self, name: str, *options: str, **fields: object) -> str:
        job = {"name": name, **({} if "steps" in fields else {"command": ["true"]}), **fields}
        return self.jobs("create", "-f", "-", *options, typed=json.dumps(job))


class Teams:
    """A server on which sam manages `shop`, and bea `bank`. An executor serves only `shop`."""

    def __init__(self, node: NodeProcess) -> None:
        self.node = node
        owner = with_local_token(RestClient(node.rest_address, 30))
        self.ada = Member(node, owner.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"])
        self.ada.call("PUT", ACCESS, body={"is_on": True})
        self.sam, self.bea = self.add("sam", "admin", "shop"), self.add("bea", "admin", "bank")

    def add(self, name: str, role: str = "", namespace: str = "", *groups: str) -> Member:
        token = self.ada.call("POST", TOKENS, body={"name": name, "groups": groups})["token"]
        if role:
            granted = self.ada.cli("access", "grant", role, "--user", name, "-n", namespace)
            assert granted.returncode == 0, granted.stderr
        return Member(self.node, token)

    def executor_token(self, name: str, *options: str) -> str:
        created = self.ada.cli(
            "access", "tokens", "create", "--executor", name, *options, "-o", "json"
        )
        return str(json.loads(created.stdout)["token"])
