"""What a restore writes, holds back and holds: namespaces without volumes."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.examples import WIDGETS, read_documents, read_examples
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Json, Member, Teams, pod_spec, workload_spec
from tests.support.waiting import wait_until

from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.kube import kinds
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

RBAC = "rbac.authorization.k8s.io"
SECRET = "Zk3vQ8xW1nB7tY5rL0pM4sD9gH2jC6aF8eU1iO3wXyz"  # noqa: S105 - of this test
READS_SECRETS = [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["list"]}]
NOT_SAVED = {"Event", "Lease", "ControllerRevision", "CSIStorageCapacity", "PodCertificateRequest"}
"""The state of a cluster, which its components write again."""
NOT_SAVED.add("VolumeSnapshot")  # Its files stay on their node.


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    with restic_on_path(directory), Orchestrator(directory) as server:
        server.ensure_started()
        teams = Teams(server)
        (definition,) = read_documents("examples/widgets.crd.yaml")
        assert teams.root.send("POST", kinds.CUSTOM_RESOURCE_DEFINITIONS.path(""), definition).is_ok
        yield teams


def backups_of(member: Member) -> Backups:
    return Backups(member.server, member.namespace, member.token)


def exists(member: Member, kind: Any, name: str) -> bool:  # noqa: ANN401
    return bool(member.get(kind, name)["kind"] != "Status")


def bind(member: Member, name: str, role: str, *subjects: Json, kind: str = "Role") -> None:
    reference = {"apiGroup": RBAC, "kind": kind, "name": role}
    assert member.create(kinds.ROLE_BINDINGS, name, roleRef=reference, subjects=subjects).is_ok


def account(name: str, namespace: str) -> Json:
    return {"kind": "ServiceAccount", "name": name, "namespace": namespace}


def add_application(root: Member) -> None:
    """Add the Deployment `web`, whose account has a role that the user `ann` has too."""
    assert root.create(kinds.SERVICE_ACCOUNTS, "web").is_ok
    assert root.create(kinds.ROLES, "web", rules=READS_SECRETS).is_ok
    bind(root, "web", "web", account("web", root.namespace), {"kind": "User", "name": "ann"})
    assert root.create(
        kinds.DEPLOYMENTS, "web", spec=workload_spec(2, serviceAccountName="web")
    ).is_ok


def subjects_of(root: Member, binding: str) -> list[str]:
    return [subject["name"] for subject in root.get(kinds.ROLE_BINDINGS, binding)["subjects"]]


def delete_namespace(root: Member) -> None:
    assert root.within("").delete(kinds.NAMESPACES, root.namespace).is_ok


def test_every_kind_comes_back_as_it_was(teams: Teams) -> None:
    """The default account lost its pull secrets, a Service its fixed IP, a Secret its owner."""
    root, server = teams.root.within("all"), teams.server
    marks = {"labels": {"tier": "gold"}, "annotations": {"note": "any"}}
    assert teams.root.create(kinds.NAMESPACES, "all", metadata=marks).is_ok
    wait_until(lambda: exists(root, kinds.SERVICE_ACCOUNTS, "default"), "the default account")
    pulls = {"imagePullSecrets": [{"name": "registry"}]}
    assert root.patch(kinds.SERVICE_ACCOUNTS, "default", pulls).is_ok
    assert root.create(kinds.SERVICE_ACCOUNTS, "web").is_ok
    examples = read_examples(
        *(f"examples/{n}.yaml" for n in ("common", "core", "groups", "extensions"))
    )
    chosen = {
        e.kind.kind: e for e in examples if e.kind.is_namespaced and e.kind.kind not in NOT_SAVED
    }
    for name, example in sorted(
        chosen.items(), key=lambda pair: pair[0] in ("LimitRange", "ResourceQuota")
    ):
        obj = example.build("all")
        if name == "PersistentVolumeClaim":  # Those with files are tested with a real agent.
            obj["spec"] = {key: obj["spec"][key] for key in ("accessModes", "resources")}
        obj["metadata"]["annotations"] = {
            "kubectl.kubernetes.io/last-applied-configuration": "{}",
            "volumes.decube.io/undelete-for": "1h",
        }
        if name not in ("LimitRange", "ResourceQuota"):
            assert root.send("POST", example.kind.path("all"), obj).is_ok
    assert root.create(kinds.RESOURCE_QUOTAS, "in-all", spec={"hard": {"pods": "99"}}).is_ok
    limits = [{"type": "PersistentVolumeClaim", "max": {"storage": "1Ti"}}]
    assert root.create(kinds.LIMIT_RANGES, "in-all", spec={"limits": limits}).is_ok
    fixed = {"clusterIP": "10.96.0.77", "ports": [{"port": 80}]}
    assert root.create(kinds.SERVICES, "fixed", spec=fixed).is_ok
    owner = {"apiVersion": "v1", "kind": "Service", "name": "fixed"}
    owner["uid"] = root.get(kinds.SERVICES, "fixed")["metadata"]["uid"]
    assert root.create(kinds.SECRETS, "owned", metadata={"ownerReferences": [owner]}).is_ok
    listed = server.kubectl("api-resources", "--namespaced", "--verbs=create,list", "--no-headers")
    served = {line.split()[-1] for line in listed.splitlines()}
    built_in = {kind for kind in served if kind not in ("HelmChart", "HelmChartConfig")}
    assert built_in - NOT_SAVED == chosen.keys(), "a kind lacks an example"

    def read() -> dict[str, Json]:
        found = [teams.root.get(kinds.NAMESPACES, "all")]
        for example in chosen.values():
            names = {example.build("all")["metadata"]["name"], "default", "fixed", "owned"}
            found += [root.get(example.kind, name) for name in names]
        return {
            f"{o['kind']}/{o['metadata']['name']}": comparable(o)
            for o in found
            if o["kind"] != "Status"
        }

    before = read()
    assert len(before) == len(chosen) + 4
    backups_of(root).run("create")
    delete_namespace(root)  # The restore waits for its end.
    assert backups_of(root).run("restore")["held_back"] == []
    assert read() == before
    (restored,) = root.get(kinds.SECRETS, "owned")["metadata"]["ownerReferences"]
    assert restored["uid"] == root.get(kinds.SERVICES, "fixed")["metadata"]["uid"]
    again = backups_of(root).run("restore", "--overwrite", "--yes")
    assert (again["created"], again["replaced"], again["held_back"]) == (0, 0, [])


def comparable(obj: Json) -> Json:
    """Return an object without what a server assigns anew."""
    metadata = {name: obj["metadata"].get(name) for name in ("labels", "annotations")}
    metadata["owners"] = [owner["name"] for owner in obj["metadata"].get("ownerReferences", ())]
    (metadata["annotations"] or {}).pop("deployment.kubernetes.io/revision", None)
    if obj["kind"] == "Service" and obj["metadata"]["name"] != "fixed":
        obj["spec"] |= {"clusterIP": None, "clusterIPs": None}
    text = json.dumps({**obj, "metadata": metadata, "status": None})
    if obj["kind"] == "Pod":
        text = text.replace(obj["spec"]["volumes"][-1]["name"], "token")
    found: Json = json.loads(text.replace(obj["metadata"]["uid"], "uid"))
    return found


def test_a_restore_widens_nothing(teams: Teams) -> None:
    """`--overwrite` gave a revoked member the role back, and raised the quota again."""
    member = teams.add("shop", "--host", "a.example", "--host", "b.example")
    root = teams.root.within("shop")
    add_application(root)
    teams.run("access", "grant", "edit", "--user", "ed", "-n", "shop")
    of_all = {
        "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [account("web", "shop")],
    }
    assert teams.root.create(kinds.CLUSTER_ROLE_BINDINGS, "shop", **of_all).is_ok
    assert root.create(kinds.NETWORK_POLICIES, "deny", spec={}).is_ok
    assert root.create(kinds.NETWORK_POLICIES, "allow", spec={"ingress": [{}]}).is_ok
    token = {"annotations": {"kubernetes.io/service-account.name": "web"}}
    assert root.create(
        kinds.SECRETS, "token", metadata=token, type="kubernetes.io/service-account-token"
    ).is_ok
    assert root.create(kinds.CONFIG_MAPS, "settings", data={"a": "1"}).is_ok
    unless_exempt = {"matchExpressions": [{"key": "exempt", "operator": "DoesNotExist"}]}
    rule = {"policyName": "any", "validationActions": ["Deny"]}
    rule |= {"matchResources": {"namespaceSelector": unless_exempt}}
    assert teams.root.create(kinds.VALIDATING_ADMISSION_POLICY_BINDINGS, "shop", spec=rule).is_ok
    teams.server.kubectl("label", "namespace", "shop", "exempt=true")
    backups_of(member).run("create")

    teams.run("access", "revoke", "edit", "--user", "ed", "-n", "shop")
    teams.run(
        "teams", "apply", "shop", "--memory=2Gi", "--host=a.example", "--pod-security=restricted"
    )
    assert root.patch(kinds.ROLES, "web", {"rules": []}).is_ok
    assert root.patch(kinds.ROLE_BINDINGS, "web", {"subjects": [account("web", "shop")]}).is_ok
    assert root.patch(kinds.CONFIG_MAPS, "settings", {"data": {"a": "2"}}).is_ok
    assert teams.root.delete(kinds.CLUSTER_ROLE_BINDINGS, "shop").is_ok
    assert root.delete(kinds.NETWORK_POLICIES, "allow").is_ok
    assert root.delete(kinds.SECRETS, "token").is_ok
    teams.server.kubectl("label", "namespace", "shop", "exempt-")

    def guards() -> list[Json]:
        every = "roles,rolebindings,clusterrolebindings,quota,limitranges,netpol,secrets,namespaces"
        items = json.loads(teams.server.kubectl("get", every, "-n", "shop", "-o", "json"))["items"]
        return list(map(comparable, items))

    before = guards()
    for user in (member, root):
        restore = backups_of(user).run("restore", "--overwrite", "--yes")
        assert guards() == before
        assert set(restore["held_back"]) >= {
            *(
                "namespace/shop",
                "resourcequota/team",
                "role/web",
                "rolebinding/web",
                "secret/token",
            ),
            *("rolebinding/granted:edit", "clusterrolebinding/shop", "networkpolicy/allow"),
        }
        assert "--object KIND/NAME" in restore["notes"][-1]
    assert root.get(kinds.CONFIG_MAPS, "settings")["data"] == {"a": "1"}

    asked = ("restore", "--object", "rolebinding/web")
    assert "use --overwrite" in backups_of(member).error(*asked)
    backups_of(member).run(*asked, "--overwrite", "--yes")
    assert subjects_of(root, "web") == ["web", "ann"]
    quota = ("restore", "--object", "resourcequota/team", "--overwrite", "--yes")
    assert "forbidden" in backups_of(member).error(*quota)
    assert "has no role/other" in backups_of(member).error("restore", "--object", "role/other")


def test_an_application_comes_back_with_the_roles_of_its_accounts_only(teams: Teams) -> None:
    root = teams.add_ordinary_namespace("removed")
    add_application(root)
    backups_of(root).run("create")
    assert root.delete(kinds.ROLE_BINDINGS, "web").is_ok
    assert backups_of(root).run("restore")["held_back"] == ["rolebinding/web"]
    assert not exists(root, kinds.ROLE_BINDINGS, "web")

    for kind in (kinds.DEPLOYMENTS, kinds.SERVICE_ACCOUNTS, kinds.ROLES):
        assert root.delete(kind, "web").is_ok
    backups_of(root).run("restore")
    assert subjects_of(root, "web") == ["web"]

    delete_namespace(root)
    backups_of(root).run("restore")
    assert subjects_of(root, "web") == ["web"]
    assert root.get(kinds.ROLES, "web")["rules"] == READS_SECRETS


def test_a_deleted_namespace_gets_the_members_and_limits_that_it_had_last(teams: Teams) -> None:
    """It lost all its members, and got the higher quota and the hosts of the backup."""
    member = teams.add("gone", "--host", "c.example", "--host", "d.example")
    root = teams.root.within("gone")
    add_application(root)
    teams.run("access", "grant", "admin", "--user", "ed", "-n", "gone")
    backups_of(member).run("create")
    teams.run("access", "revoke", "admin", "--user", "ed", "-n", "gone")
    teams.run("access", "grant", "view", "--user", "vi", "-n", "gone")
    teams.run("teams", "apply", "gone", "--memory=2Gi", "--host=c.example")
    assert root.delete(kinds.ROLES, "web").is_ok

    def guards() -> list[Json]:
        listed = teams.server.kubectl("get", "roles,rolebindings,quota", "-ngone", "-ojson")
        items = (teams.root.get(kinds.NAMESPACES, "gone"), *json.loads(listed)["items"])
        return list(map(comparable, items))

    before = guards()
    delete_namespace(root)
    backups_of(root).run("restore")
    assert guards() == before
    assert exists(member, kinds.DEPLOYMENTS, "web")

    # The members of a later namespace are another team, which must not get this one's data.
    delete_namespace(root)
    wait_until(lambda: not exists(teams.root, kinds.NAMESPACES, "gone"), "its end")
    teams.run("teams", "apply", "gone", "--user", "other")
    delete_namespace(root)
    backups_of(root).run("restore")
    assert [item["metadata"]["name"] for item in root.get(kinds.ROLE_BINDINGS)["items"]] == ["web"]


def test_a_removed_application_gets_its_network_policy_back(teams: Teams) -> None:
    """Beside another policy it came back without its own, and so open to all or to none."""
    root = teams.add_ordinary_namespace("policies")
    add_application(root)
    own = {"podSelector": {"matchLabels": {"app": "any"}}, "ingress": [{"ports": [{"port": 80}]}]}
    assert root.create(kinds.NETWORK_POLICIES, "web", spec=own).is_ok
    assert root.create(kinds.NETWORK_POLICIES, "deny", spec={}).is_ok
    backups_of(root).run("create")
    assert root.delete(kinds.NETWORK_POLICIES, "web").is_ok
    assert backups_of(root).run("restore")["held_back"] == ["networkpolicy/web"]
    assert root.delete(kinds.DEPLOYMENTS, "web").is_ok
    wait_until(lambda: not root.get(kinds.PODS)["items"], "the end of its pods")
    assert backups_of(root).run("restore")["held_back"] == []


async def test_a_backup_names_an_object_that_it_cannot_read(tmp_path: Path) -> None:
    """Lists leave such an object out, so the backup lacked it and succeeded."""
    with restic_on_path(tmp_path), Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.stop()
        store = await open_embedded(Settings(), tmp_path / "data")
        await store.txn(Txn(success=(Put(kinds.SECRETS.key("default", "db"), b"{"),)))
        await store.close()
        server.ensure_started()
        backup = await asyncio.to_thread(Backups(server, "default").run, "create", is_ok=False)
    assert backup["phase"] == "Partial"
    assert "default/db is unreadable" in backup["errors"][0]


def test_a_copy_waits_and_takes_no_address(teams: Teams) -> None:
    """It ran the CronJobs of production, and that of a team failed because of its hosts."""
    teams.add("prod", "--host", "prod.example", "--load-balancers=1", "--node-ports=1")
    root, copy = teams.root.within("prod"), teams.root.within("copy")
    add_application(root)
    bind(root, "all", "web", {"kind": "Group", "name": "system:serviceaccounts:prod"})
    once = {"template": {"spec": pod_spec(restartPolicy="Never")}}
    cron = {"schedule": "@yearly", "jobTemplate": {"spec": once}}
    assert root.create(kinds.CRON_JOBS, "charge", spec=cron).is_ok
    assert root.create(kinds.JOBS, "once", spec=once).is_ok
    assert root.create_pod("bare").is_ok
    assert root.create(kinds.SECRETS, "sh.helm.release.v1.web.v1").is_ok
    ports = [{"containerPort": 80, "hostPort": 80}]
    daemon = workload_spec(containers=[{"name": "main", "image": "any", "ports": ports}])
    assert root.create(kinds.DAEMON_SETS, "edge", spec=daemon).is_ok
    assert root.create(
        kinds.SERVICES, "web", spec={"type": "LoadBalancer", "ports": [{"port": 443}]}
    ).is_ok
    assert root.create_ingress("prod.example").is_ok
    (widget,) = (e for e in read_examples("examples/extensions.yaml") if e.kind is WIDGETS)
    assert root.send("POST", WIDGETS.path("prod"), widget.build("prod")).is_ok
    backups_of(root).run("create")
    delete_namespace(root)

    restore = backups_of(root).run("restore", "--to-namespace", "copy")
    assert "decube backups start -n copy" in restore["notes"][-1]
    assert copy.get(kinds.DEPLOYMENTS, "web")["spec"]["replicas"] == 0
    assert copy.get(kinds.CRON_JOBS, "charge")["spec"]["suspend"]
    (pod,) = copy.get(kinds.PODS)["items"]
    assert pod["spec"]["schedulingGates"]
    assert not copy.get(WIDGETS)["items"]
    assert not copy.get(kinds.INGRESSES)["items"]
    assert not copy.get(kinds.SECRETS)["items"], "`helm uninstall` would delete the original"
    assert copy.get(kinds.SERVICES, "web")["spec"]["type"] == "ClusterIP"
    assert "hostPort" not in str(copy.get(kinds.DAEMON_SETS, "edge")["spec"])
    assert subjects_of(copy, "all") == ["system:serviceaccounts:copy"]

    def marks() -> str:
        return str(teams.root.get(kinds.NAMESPACES, "copy")["metadata"].get("annotations"))

    assert "prod.example" not in marks()
    assert "backups.decube.io/exclude" in marks()
    backups_of(copy).run("create")  # A hold outlasts a backup.
    assert copy.delete(kinds.DEPLOYMENTS, "web").is_ok
    backups_of(copy).run("restore")
    assert copy.get(kinds.DEPLOYMENTS, "web")["spec"]["replicas"] == 0

    # By default, a Job stays until the garbage collector has orphaned its pods.
    assert copy.delete(kinds.JOBS, "once", propagationPolicy="Background").is_ok
    backups_of(copy).text("start")
    assert copy.get(kinds.DEPLOYMENTS, "web")["spec"]["replicas"] == 2
    assert not copy.get(kinds.CRON_JOBS, "charge")["spec"]["suspend"]
    assert not exists(copy, kinds.JOBS, "once")
    assert copy.delete(WIDGETS, "in-prod").is_ok
    assert backups_of(copy).text("start") == "Nothing is held.\n"
    backups_of(root).run("restore", "--to-namespace", "running", "--start")
    assert root.within("running").get(kinds.DEPLOYMENTS, "web")["spec"]["replicas"] == 2
    wait_until(lambda: "backups.decube.io" not in marks(), "the schedule covers the copy")


def test_a_rehearsal_has_only_the_unused_quota_and_its_failure_is_a_problem(teams: Teams) -> None:
    member = teams.add("tight", "--pods=1")
    # Compose gives pods such a hook, which made the pod of the copy invalid.
    assert member.create_pod("only", {"lifecycle": {"preStop": {"sleep": {"seconds": 6}}}}).is_ok
    backups = backups_of(member)
    backups.run("create")
    (error,) = backups.run("verify", "--restore", is_ok=False)["errors"]
    assert "exceeded quota: team" in error
    assert "decube-verify" not in teams.server.kubectl("get", "namespaces")

    def reasons() -> list[str]:
        return [p["reason"] for p in member.send_to_rest_port("GET", "/problems").body["problems"]]

    wait_until(lambda: "RestoreTestFailed" in reasons(), "the problem")
    assert member.delete(kinds.PODS, "only").is_ok
    assert "@weekly" in backups.text("schedule", "@yearly", "--verify-restore=@weekly")
    assert "minute" in backups.error("schedule", "@yearly", "--verify-restore=61 * * * *")
    backups.run("create")
    backups.run("verify", "--restore")
    wait_until(lambda: "RestoreTestFailed" not in reasons(), "the end of the problem")


def test_a_new_cluster_gets_the_cluster_roles_of_an_application(tmp_path: Path) -> None:
    def server(name: str) -> Orchestrator:
        (tmp_path / name).mkdir()
        settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), "DECUBE_CLUSTER_SECRET": SECRET}
        return Orchestrator(tmp_path / name, **settings)

    (location := tmp_path / "location").mkdir()
    with restic_on_path(tmp_path):
        with server("old") as old:
            old.ensure_started()
            old.kubectl("create", "namespace", "shop")
            old.kubectl("create", "clusterrole", "web", "--verb=list", "--resource=nodes")
            subjects = ("--serviceaccount=shop:default", "--user=ann")
            old.kubectl("create", "clusterrolebinding", "web", "--clusterrole=web", *subjects)
            for name, ingress in (("holder", [{"ip": "192.0.2.1"}]), ("another", [])):
                old.kubectl("-n", "shop", "create", "service", "loadbalancer", name, "--tcp=443")
                status = json.dumps({"status": {"loadBalancer": {"ingress": ingress}}})
                old.kubectl(
                    "-n", "shop", "patch", "svc", name, "--subresource=status", "-p", status
                )
            Backups(old, "shop").run("create")
        with server("new") as new:
            new.ensure_started()
            Backups(new, "shop").run("restore")
            names = new.kubectl("get", "clusterrolebinding/web", "-o=jsonpath={.subjects[*].name}")
            assert names == "default"
            assert "nodes" in new.kubectl("get", "clusterrole/web", "-o=yaml")
            times = "-o=jsonpath={.items[*].metadata.creationTimestamp}"
            holder, another = new.kubectl(
                "get", "-n=shop", "svc", "holder", "another", times
            ).split()
            assert holder < another
