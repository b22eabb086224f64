"""Protects a server with commands alone, as its administrator and as members of a team."""

from __future__ import annotations

import asyncio
import json
import stat
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.cli import Cli, InnerCli
from tests.support.store.backends import remote

from decube.client.rest import RestClient
from decube.kit.errors import Invalid
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess

ROLE = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: restarter}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: restarters, namespace: web}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: restarter}
subjects:
- {kind: User, name: bob}
"""


@pytest.fixture
def admin(node: NodeProcess, decube: Cli) -> InnerCli:
    """Return the command line of the first administrator."""
    node.ensure_started()
    begun = decube("access", "init", "--yes", "--user", "ada")
    assert begun.returncode == 0, begun.stderr
    assert "decube access off" in begun.stderr
    return InnerCli(decube.environment, reason="it has the login that `access init` has saved")


def user(admin: InnerCli, tmp_path: Path, name: str, *options: str) -> InnerCli:
    """Return the command line of another user, who logs in with a new token."""
    token = admin("access", "tokens", "create", name, *options).stdout
    cli = admin.with_variables(XDG_CONFIG_HOME=str(tmp_path / name))
    done = cli("login", typed=token)
    assert done.stdout == f"user/{name} logged in\n", done.stderr
    return cli


def test_kv_get_prints_the_same_through_a_login(admin: InnerCli, node: NodeProcess) -> None:
    async def write() -> int:
        async with remote(node.etcd_address) as store:
            lease = await store.lease_grant(600)
            puts = [Put(b"many/%d" % number, b"v") for number in range(1100)]
            puts += [Put(b"odd \xff\\ ", b"\x00\x01", lease.id), Put(b"odd", "\u00e4".encode())]
            for start in range(0, len(puts), 100):
                written = await store.txn(Txn(success=tuple(puts[start : start + 100])))
            return written.revision

    revision = asyncio.run(write())
    for arguments, code in (
        (f"odd -o json --rev {revision}", 0),
        (r"--escaped odd\x20\xff\x5c\x20 -o table", 0),
        ("--prefix odd -o name", 0),
        ("--prefix many/ --keys-only", 0),
        ("--prefix many/ --keys-only --limit 1001", 0),
        ("--prefix many/ --count-only --limit 1", 0),
        (f"--prefix many/ --count-only --rev {revision - 1}", 0),
        ("many --count-only", 0),
        ("many", 3),
        (f"odd --rev {revision - 1}", 3),
        ("odd --rev 99999999", 2),
    ):
        login = admin("kv", "get", *arguments.split())
        port = admin("kv", "get", *arguments.split(), "--endpoints", node.etcd_address)
        assert (login.returncode, login.stdout) == (code, port.stdout), (arguments, login.stderr)


@pytest.mark.parametrize("decision", ["approve", "reject"])
def test_a_denied_decision_names_a_role_that_is_enough(
    admin: InnerCli, tmp_path: Path, decision: str
) -> None:
    """It named `view`, which only allows the first of its requests."""
    denied = user(admin, tmp_path, "bob")("jobs", decision, "1851234567890123456")
    assert denied.returncode == 11
    assert "`decube access grant edit --user bob`" in denied.stderr
    assert "view" not in denied.stderr


def test_the_first_administrator_can_continue_at_once(
    admin: InnerCli, node: NodeProcess, tmp_path: Path
) -> None:
    assert json.loads(admin("whoami", "-o", "json").stdout)["user"] == "ada"
    file = tmp_path / "config" / "decube" / "tokens.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert admin("access", "init", "--yes").returncode == 5
    # The server writes its audit log in the background.
    node.wait_until_written(node.directory / "data" / "audit.log", "\n")
    first = json.loads((node.directory / "data" / "audit.log").read_text().splitlines()[0])
    assert (first["user"], first["verb"], first["resource"]) == ("ada", "update", "access")

    assert admin("access", "off", "--yes").returncode == 0
    stranger = admin.with_variables(XDG_CONFIG_HOME=str(tmp_path / "stranger"))
    assert stranger("pods", "list").returncode == 0


def test_roles_decide_what_a_user_may_do(admin: InnerCli, tmp_path: Path) -> None:
    bob = user(admin, tmp_path, "bob")
    rejected = bob("pods", "create", "a", "-n", "web")
    assert rejected.returncode == 11
    command = rejected.stderr.partition("grant it with `decube ")[2].partition("`")[0]
    assert command == "access grant edit --user bob --namespace web"

    assert admin(*command.split()).returncode == 0
    assert bob("pods", "create", "a", "-n", "web").returncode == 0
    assert bob("pods", "create", "a").returncode == 11
    assert bob("access", "can-i", "create", "pods", "-n", "web").stdout == "yes\n"
    assert bob("access", "can-i", "create", "pods").returncode == 11
    assert "pods" in bob("access", "can-i", "--list", "-n", "web").stdout
    assert bob("access", "who-can", "create", "pods").returncode == 11
    assert "bob" in admin("access", "who-can", "create", "pods", "-n", "web").stdout

    assert admin("access", "revoke", "edit", "--user", "bob", "-n", "web").returncode == 0
    assert bob("pods", "create", "b", "-n", "web").returncode == 11


def test_a_role_is_not_granted_to_a_blank_name(admin: InnerCli) -> None:
    """A blank from unset variables made a grant without an effect."""
    for subject in (("--user", " "), ("--group", " ")):
        assert admin("access", "grant", "view", *subject).returncode == 2
        assert admin("access", "revoke", "view", *subject).returncode == 0


def test_a_token_that_expires_after_0_is_reported_as_permanent(admin: InnerCli) -> None:
    """Nothing said that 0 means never."""
    assert "never expires" in admin("access", "tokens", "create", "bob", "--expires", "0").stderr


def test_users_grant_only_what_they_have(admin: InnerCli, tmp_path: Path) -> None:
    bob = user(admin, tmp_path, "bob")
    admin("access", "grant", "admin", "--user", "bob", "-n", "web")
    assert bob("access", "grant", "view", "--user", "eve", "-n", "web").returncode == 0
    assert bob("access", "grant", "cluster-admin", "--user", "eve", "-n", "web").returncode == 11
    assert bob("access", "grant", "view", "--user", "eve").returncode == 11
    assert bob("access", "tokens", "create", "ada").returncode == 11

    role = tmp_path / "role.yaml"
    role.write_text(ROLE)
    admin("access", "apply", "-f", str(role))
    rule = {"apiGroups": ["decube"], "resources": ["tokens"], "verbs": ["create"]}
    names = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "issuer"}}
    role.write_text(yaml.safe_dump({**names, "kind": "ClusterRole", "rules": [rule]}))
    assert admin("access", "apply", "-f", str(role)).returncode == 0
    admin("access", "grant", "issuer", "--user", "bob")
    assert bob("access", "tokens", "create", "bob").returncode == 0
    for expected in (["ada"], ["bob", "--group", "system:masters"], ["--executor", "x"]):
        assert bob("access", "tokens", "create", *expected).returncode == 11, expected


def test_roles_and_bindings_are_applied_from_files(admin: InnerCli, tmp_path: Path) -> None:
    bob = user(admin, tmp_path, "bob")
    admin("pods", "create", "a", "-n", "web")
    file = tmp_path / "role.yaml"
    file.write_text(ROLE)
    applied = admin("access", "apply", "-f", str(file))
    assert applied.stdout == "clusterrole/restarter applied\nrolebinding/restarters applied\n"
    assert bob("pods", "update", "a", "-n", "web", "--status", "running").returncode == 0
    assert bob("pods", "delete", "a", "-n", "web").returncode == 11

    printed = admin("access", "get", "rolebindings", "-o", "yaml").stdout
    assert admin("access", "apply", "-f", "-", typed=printed).returncode == 0
    assert admin("access", "delete", "clusterroles", "restarter").returncode == 0
    assert admin("access", "delete", "clusterroles", "restarter").returncode == 3

    file.write_text(ROLE.replace("apiGroups", "apigroups"))
    wrong = admin("access", "apply", "-f", str(file))
    assert wrong.returncode == 2
    assert "apigroups" in wrong.stderr


def test_a_revoked_token_is_rejected_at_once(admin: InnerCli, tmp_path: Path) -> None:
    bob = user(admin, tmp_path, "bob", "--expires", "1h", "--note", "laptop")
    tokens = json.loads(admin("access", "tokens", "list", "-o", "json").stdout)["tokens"]
    [token] = [each for each in tokens if each["user"] == "bob"]
    assert token["created_by"] == "ada"
    assert bob("whoami").returncode == 0
    assert admin("access", "tokens", "revoke", token["id"]).returncode == 0
    rejected = bob("whoami")
    assert rejected.returncode == 10
    assert "decube login" in rejected.stderr
    assert bob("logout").returncode == 0


def test_all_tokens_of_a_colleague_who_left_end_at_once(admin: InnerCli, tmp_path: Path) -> None:
    """Each token had to be found in the list and named."""
    laptop, phone = (user(admin, tmp_path, "bob", "--note", note) for note in ("laptop", "phone"))
    eve = user(admin, tmp_path, "eve")
    done = admin("access", "tokens", "revoke", "--user", "bob")
    assert (done.returncode, done.stdout.count(" deleted\n")) == (0, 2), done.stderr
    assert [cli("whoami").returncode for cli in (laptop, phone, eve)] == [10, 10, 0]

    repeated = admin("access", "tokens", "revoke", "--user", "bob")
    assert (repeated.returncode, "bob has no tokens" in repeated.stderr) == (3, True)
    assert admin("access", "tokens", "revoke", "--user", "bob", "--ignore-not-found").stdout == ""
    assert admin("access", "tokens", "revoke", "--user", "bob", "0123456789ab").returncode == 2
    by_name = admin("access", "tokens", "revoke", "bob")
    assert (by_name.returncode, "access tokens list" in by_name.stderr) == (3, True)


def test_administrators_can_end_all_their_own_tokens(admin: InnerCli) -> None:
    """The token of the command itself is the last, so none remains."""
    for _ in range(4):
        admin("access", "tokens", "create", "ada")
    done = admin("access", "tokens", "revoke", "--user", "ada")
    assert (done.returncode, done.stdout.count(" deleted\n")) == (0, 5), done.stderr


def test_a_new_token_comes_with_its_next_step(admin: InnerCli) -> None:
    """The user of a service was in no message, and administrators were said to need a role."""
    service = admin("access", "tokens", "create", "--service", "web").stderr
    assert "`decube access grant view --user system:service:web`" in service
    other = admin("access", "tokens", "create", "eve", "--group", "system:masters").stderr
    assert "decube login" in other
    assert "needs a role" not in other
    member = admin("access", "tokens", "create", "bob", "--group", "shop").stderr
    assert "and has the roles of shop" in member
    assert "access grant" not in member


def test_a_client_without_a_token_reads_that_it_must_log_in(admin: InnerCli) -> None:
    """`whoami` was rejected as `create selfsubjectreviews.authentication.k8s.io`."""
    admin("logout")
    rejected = admin("whoami")
    assert rejected.returncode == 10
    assert "clients without credentials may not use this server: log in" in rejected.stderr


def test_a_locked_out_owner_gets_a_new_token(
    admin: InnerCli, node: NodeProcess, tmp_path: Path
) -> None:
    admin("logout")
    assert admin("access", "off", "--yes").returncode == 10
    recovered = admin("access", "recover", "--data-dir", str(node.directory / "data"))
    (tmp_path / "token").write_text(recovered.stdout)
    assert admin("access", "off", "--yes", "--token-file", str(tmp_path / "token")).returncode == 0


def test_executors_get_the_complete_command(admin: InnerCli) -> None:
    done = admin("access", "tokens", "create", "--executor", "build-1")
    printed = done.stdout.split()
    # The list of processes shows arguments to everybody on the machine.
    assert "DECUBE_TOKEN" in done.stderr
    assert "--token-file" in done.stderr
    assert "other machines cannot use http://127.0.0.1:" in done.stderr
    assert printed[:4] == ["decube", "executor", "start", "--server"]
    # The token is only for the work of this name.
    assert printed[5:7] == ["--name", "build-1"]
    user = admin.with_variables(DECUBE_TOKEN=printed[-1])("whoami", "-o", "json").stdout
    assert json.loads(user)["groups"] == ["system:executors", "system:authenticated"]


def test_a_token_is_typed_without_being_shown(admin: InnerCli, tmp_path: Path) -> None:
    token = admin("access", "tokens", "create", "bob").stdout.strip()
    bob = admin.with_variables(XDG_CONFIG_HOME=str(tmp_path / "bob"))
    code, shown = bob.on_a_terminal("login", typed=f"{token}\n", after="Token for")
    assert code == 0, shown
    assert token not in shown
    assert bob("whoami").returncode == 0


def test_the_first_administrator_learns_what_others_prepared(
    node: NodeProcess, decube: Cli
) -> None:
    """Grants from the time when everybody could grant everything became valid silently."""
    node.ensure_started()
    assert decube("access", "tokens", "create", "mallory").returncode == 0
    assert decube("access", "grant", "edit", "--user", "bob", "-n", "web").returncode == 0
    open_to_all = ("access", "grant", "view", "--group", "system:unauthenticated")
    assert decube(*open_to_all).returncode == 0
    said = decube("access", "init", "--yes").stderr
    assert "tokens from before become valid, for mallory" in said
    assert "view to system:unauthenticated; edit to bob in web" in said
    assert "everybody keeps access to " in said
    assert "the token expires at " in said
    assert "problems" not in said, "every user may list them, but only with a token"


def test_who_can_tells_service_accounts_apart(node: NodeProcess, decube: Cli) -> None:
    accounts = [{"kind": "ServiceAccount", "name": "ci", "namespace": name} for name in "ab"]
    role = {"kind": "ClusterRole", "name": "view"}
    put_policy(node, decube, "ClusterRoleBinding", roleRef=role, subjects=accounts)
    names = decube("access", "who-can", "get", "pods", "-o", "name").stdout.split()
    assert {"serviceaccount/a:ci", "serviceaccount/b:ci"} <= set(names)


def test_a_misspelled_aggregation_selector_is_rejected(node: NodeProcess, decube: Cli) -> None:
    """It was stored as an empty selector, which collects the rules of cluster-admin."""
    rule = {"clusterRoleSelectors": [{"matchLabel": {"team": "a"}}]}
    with pytest.raises(Invalid, match="matchLabel"):
        put_policy(node, decube, "ClusterRole", aggregationRule=rule)


def test_a_stored_empty_selector_is_named_without_the_orchestrator(
    node: NodeProcess, decube: Cli
) -> None:
    """Release a9347073 stored a misspelled selector like this, and nothing pointed at the role."""
    put_policy(node, decube, "ClusterRole", aggregationRule={"clusterRoleSelectors": [{}]})
    assert decube("upgrade", "--dry-run").stdout.count("collects the rules of all") == 1
    doctor = decube("doctor", "cluster/workloads", f"--data-dir={node.directory / 'data'}")
    assert doctor.stdout.count("collects the rules of all") == 1


def put_policy(node: NodeProcess, decube: Cli, kind: str, **fields: object) -> None:
    """Start a server with access control, and write a role or binding as its administrator."""
    node.ensure_started()
    client = RestClient(node.rest_address, 30)
    client.token = decube("access", "init", "--yes").stdout.strip()
    body = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, **fields}
    client.call("PUT", f"/api/v1/access/{kind.lower()}s/example", body=body)
