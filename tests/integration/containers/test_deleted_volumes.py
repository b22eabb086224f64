"""A deleted volume can be undeleted, whoever has deleted it, and only by its own namespace."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.kinds import PERSISTENT_VOLUMES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli
    from tests.support.nodes.agent import Cluster

SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
HELM = {
    "labels": {"app.kubernetes.io/managed-by": "Helm"},
    "annotations": {"meta.helm.sh/release-name": "shop"},
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


class Team(NamedTuple):
    """A namespace, with the commands of a member with the role `edit`, and an administrator's."""

    cluster: Cluster
    name: str
    member: Cli
    admin: Cli

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return self.cluster.kubectl("-n", self.name, *arguments, given=given)

    def start(self, metadata: dict[str, Any] | None = None) -> None:
        """Create the claim `data` unless it exists, and the pod `db` that uses it."""
        claim = {"kind": "PersistentVolumeClaim", "metadata": {"name": "data", **(metadata or {})}}
        mount = {"name": "data", "mountPath": "/data"}
        spec = {
            "containers": [{"name": "main", "image": IMAGE, "volumeMounts": [mount]}],
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": False,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        }
        items = [{"kind": "Pod", "metadata": {"name": "db"}, "spec": spec}]
        if not self.kubectl("get", "pvc", "-o", "name", "data", "--ignore-not-found"):
            items.insert(0, {**claim, "spec": SPEC})
        manifests = "\n".join(json.dumps({"apiVersion": "v1", **item}) for item in items)
        self.kubectl("create", "-f", "-", given=manifests)
        self.kubectl("wait", "--for=condition=Ready", "pod/db")

    def shell(self, script: str) -> str:
        return self.kubectl("exec", "db", "--", "sh", "-c", script)

    def write(self, text: str, metadata: dict[str, Any] | None = None) -> str:
        """Start the pod, let it write a file, and return the name of its volume."""
        self.start(metadata)
        self.shell(f"echo {text} > /data/file")
        return self.kubectl("get", "pvc/data", "-o", "jsonpath={.spec.volumeName}")

    def delete(self, volume: str) -> None:
        # A claim that is already marked for deletion can go before kubectl asks for it.
        self.kubectl("delete", "pod/db", "pvc/data", "--ignore-not-found")
        self.wait_until_gone(volume)

    def wait_until_gone(self, volume: str) -> None:
        self.cluster.objects.wait_for_all(
            PERSISTENT_VOLUMES, lambda found: volume not in found, "the volume is gone"
        )

    def volumes(self, *arguments: str, by: Cli | None = None, is_ok: bool = True) -> str:
        done = (by or self.member)("volumes", *arguments, "-n", self.name)
        assert (done.returncode == 0) is is_ok, done.stderr
        return done.stdout if is_ok else done.stderr

    def deleted(self, by: Cli | None = None) -> list[dict[str, Any]]:
        return list(json.loads(self.volumes("list", "--deleted", "-o", "json", by=by))["volumes"])

    def files(self, volume: str) -> list[Path]:
        """Return the file in each directory of the node that belongs to a volume."""
        return list((self.cluster.agents[0].directory / "data/storage").glob(f"*{volume}/file"))


def new_team(cluster: Cluster, name: str) -> Team:
    cluster.kubectl("create", "namespace", name)
    user = f"{name}-member"
    # `logged_in` would grant the role only once, and a namespace may be created again.
    cluster.kubectl("create", "-n", name, "rolebinding", user, "--clusterrole=edit", "--user", user)
    member, admin = logged_in(cluster, "", user=user), logged_in(cluster, "cluster-admin")
    return Team(cluster, name, member, admin)


def test_a_member_undeletes_a_claim_with_its_files_and_labels(cluster: Cluster) -> None:
    """The deletion of a claim erased the only copy of its files."""
    team = new_team(cluster, "mistake")
    volume = team.write("precious", HELM)
    delete = ("delete", "pvc/data", "-n", team.name)
    code, shown = team.member.on_a_terminal(*delete, typed="n\n", after="[y/N]")
    assert code != 0
    assert "mistake/data is used by pod/db; its files can be undeleted for 7 days" in shown
    marked = team.member(*delete, "--no-wait")
    assert marked.stdout == "persistentvolumeclaim/data marked for deletion\n"
    assert "decube volumes undelete data -n mistake" in marked.stderr
    team.delete(volume)

    (listed,) = team.deleted()
    assert (listed["name"], listed["claim"], listed["node"]) == (volume, "data", "one")
    assert listed["used_bytes"] > 0
    team.kubectl("create", "quota", "none", "--hard=persistentvolumeclaims=0")
    assert "quota" in team.volumes("undelete", "data", is_ok=False)
    team.kubectl("delete", "quota", "none")
    team.volumes("undelete", "data")
    metadata = json.loads(team.kubectl("get", "pvc/data", "-o", "json"))["metadata"]
    assert all(HELM[field].items() <= metadata[field].items() for field in HELM)
    team.start()
    assert team.shell("cat /data/file") == "precious\n"
    assert team.deleted() == []

    team.delete(volume)
    assert "--yes" in team.volumes("remove", "data", is_ok=False)
    team.volumes("remove", "data", "--yes")
    assert team.files(volume) == []


def test_the_history_restores_a_claim_with_its_files_or_not_at_all(cluster: Cluster) -> None:
    """It reported success, and the claim stayed Pending."""
    team = new_team(cluster, "history")
    volume = team.write("precious")

    def delete_and_prepare_revert() -> tuple[str, ...]:
        team.delete(volume)
        history = ("history", "pvc/data", "-n", team.name)
        deletion = json.loads(team.member.succeed(*history, "-o", "json"))["items"][0]
        return (*history, "--revert", str(deletion["previousRevision"]), "--yes")

    team.member.succeed(*delete_and_prepare_revert())
    team.start()
    assert team.shell("cat /data/file") == "precious\n"

    revert = delete_and_prepare_revert()
    team.volumes("remove", "data", "--yes")
    assert "would not get its files back" in team.member(*revert).stderr
    assert team.kubectl("get", "pvc", "-o", "name") == ""


@pytest.mark.slow
def test_an_undelete_replaces_the_empty_volume_of_a_redeployment(cluster: Cluster) -> None:
    team = new_team(cluster, "redeployed")
    old = team.write("precious")
    team.delete(old)
    team.start()
    assert team.shell("ls /data") == ""
    new = team.kubectl("get", "pvc/data", "-o", "jsonpath={.spec.volumeName}")
    team.shell("echo newer > /data/file")
    assert "--replace" in team.volumes("undelete", "data", is_ok=False)
    assert "its pods db" in team.volumes("undelete", "data", "--replace", is_ok=False)
    team.volumes("undelete", "data", "--replace", "--yes")
    team.kubectl("wait", "--for=delete", "pod/db")
    team.start()
    assert team.shell("cat /data/file") == "precious\n"
    team.wait_until_gone(new)
    team.volumes("undelete", new, "--claim", "newer")
    assert [file.read_text() for file in team.files(new)] == ["newer\n"]
    assert team.kubectl("get", "pvc/newer", "-o", "jsonpath={.spec.volumeName}") == new


@pytest.mark.slow
@pytest.mark.requires("helm")
def test_helm_adopts_and_upgrades_an_undeleted_claim(cluster: Cluster, tmp_path: Path) -> None:
    team = new_team(cluster, "charted")
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (tmp_path / "templates").mkdir()
    metadata = {"name": "data", "labels": {"version": "{{ .Values.version }}"}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
    (tmp_path / "templates" / "claim.yaml").write_text(json.dumps({**claim, "spec": SPEC}))
    install = ("helm", "upgrade", "--install", "-n", team.name, "shop", str(tmp_path))
    cluster.run(*install, "--set=version=one")
    volume = team.write("precious")
    team.kubectl("delete", "pod/db")
    cluster.run("helm", "uninstall", "-n", team.name, "shop")
    team.wait_until_gone(volume)
    team.volumes("undelete", "data")
    for version in ("two", "three"):
        cluster.run(*install, f"--set=version={version}")
    team.start()
    assert team.shell("cat /data/file") == "precious\n"


@pytest.mark.slow
def test_a_new_owner_of_the_name_cannot_get_it_but_an_administrator_can(cluster: Cluster) -> None:
    volume = new_team(cluster, "reused").write("secret")
    cluster.kubectl("delete", "namespace", "reused")
    team = new_team(cluster, "reused")
    team.wait_until_gone(volume)
    assert team.deleted() == []
    path = f"/decube/v1/deleted-volumes/reused/{volume}"
    as_member = "--as=reused-member"
    for verb in (("create", "-f", "-"), ("delete",)):
        assert "NotFound" in cluster.kubectl(*verb, "--raw", path, as_member, is_ok=False)
    assert "Forbidden" in cluster.kubectl(
        "get", "--raw", "/decube/v1/deleted-volumes/_", as_member, is_ok=False
    )
    assert [found["is_of_earlier_namespace"] for found in team.deleted(team.admin)] == [True]
    team.volumes("undelete", "data", "--claim", "returned/data", by=team.admin)
    returned = team._replace(name="returned")
    returned.start()
    assert returned.shell("cat /data/file") == "secret\n"


@pytest.mark.slow
def test_a_claim_without_its_finalizer_loses_no_write(cluster: Cluster) -> None:
    """The role `edit` could erase the files under a running pod."""
    team = new_team(cluster, "forced")
    volume = team.write("first")
    team.kubectl("delete", "pvc/data", "--wait=false")
    team.kubectl("patch", "pvc/data", "-p", '{"metadata": {"finalizers": null}}')
    team.wait_until_gone(volume)
    team.shell("echo second >> /data/file")
    assert "still uses" in team.volumes("remove", "data", "--yes", is_ok=False)
    team.volumes("undelete", "data")
    assert [file.read_text() for file in team.files(volume)] == ["first\nsecond\n"]


@pytest.mark.slow
def test_a_volume_is_undeleted_before_its_agent_has_seen_the_deletion(cluster: Cluster) -> None:
    team = new_team(cluster, "offline")
    volume = team.write("precious")
    team.kubectl("delete", "pod/db")
    cluster.agents[0].stop()
    try:
        team.kubectl("delete", "pvc/data")
        team.kubectl("wait", "--for=jsonpath={.status.phase}=Released", f"pv/{volume}")
        assert "waits for its node" in team.volumes("list", "--deleted")
        team.volumes("undelete", "data")
    finally:
        cluster.agents[0].start()
    team.start()
    assert team.shell("cat /data/file") == "precious\n"


@pytest.mark.slow
def test_an_undelete_waits_briefly_for_an_agent(cluster: Cluster) -> None:
    """While the agent restarted, the command said that there was no deleted volume."""
    team = new_team(cluster, "restarted")
    team.delete(team.write("precious"))
    cluster.agents[0].stop()
    try:
        assert "cannot tell whether" in team.volumes("undelete", "data", is_ok=False)
    finally:
        cluster.agents[0].start()
    team.volumes("undelete", "data")


@pytest.mark.slow
def test_a_restore_of_the_store_neither_loses_nor_hides_a_deleted_volume(cluster: Cluster) -> None:
    team = new_team(cluster, "rewound")
    server = logged_in(cluster, "admin")
    assert server("snapshots", "create", "without").returncode == 0
    volume = team.write("precious")
    team.kubectl("delete", "pod/db")
    assert server("snapshots", "create", "bound").returncode == 0
    team.kubectl("delete", "pvc/data")
    team.wait_until_gone(volume)
    assert server("snapshots", "restore", "without", "--yes").returncode == 0
    wait_until(lambda: len(team.deleted(team.admin)) == 1, "the volume is listed")
    assert server("snapshots", "restore", "bound", "--yes").returncode == 0
    team.start()
    assert team.shell("cat /data/file") == "precious\n"
    assert team.deleted(team.admin) == []


@pytest.mark.slow
def test_the_claim_of_a_stateful_set_that_scales_down_is_no_ephemeral_one(cluster: Cluster) -> None:
    team = new_team(cluster, "scaled")
    mount = {"name": "data", "mountPath": "/data"}
    container = {"name": "main", "image": IMAGE, "volumeMounts": [mount]}
    pod = {"containers": [container], "terminationGracePeriodSeconds": 0}
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": SPEC}],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
    }
    item = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}}
    team.kubectl("create", "-f", "-", given=json.dumps({**item, "spec": spec}))
    team.kubectl("rollout", "status", "statefulset/db")
    for command, answer in ((("delete",), "n\n"), (("scale", "--replicas=0"), "y\n")):
        arguments = (*command, "statefulset/db", "-n", team.name)
        _, shown = team.member.on_a_terminal(*arguments, typed=answer, after="[y/N]")
        assert "scaled/data-db-0 is used by statefulset/db" in shown
    wait_until(lambda: [found["claim"] for found in team.deleted()] == ["data-db-0"], "it is kept")


@pytest.mark.slow
def test_the_deletion_of_a_definition_asks_about_the_claims_of_its_objects(
    cluster: Cluster,
) -> None:
    team = new_team(cluster, "operated")
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "databases", "kind": "Database"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    name = "databases.example.com"
    given = json.dumps({**definition, "metadata": {"name": name}, "spec": spec})
    team.kubectl("create", "-f", "-", given=given)
    team.kubectl("wait", "--for=condition=Established", f"crd/{name}")
    owner = {"apiVersion": "example.com/v1", "kind": "Database"}
    given = json.dumps({**owner, "metadata": {"name": "shop"}})
    uid = team.kubectl("create", "-f", "-", "-o", "jsonpath={.metadata.uid}", given=given)
    team.start({"ownerReferences": [{**owner, "name": "shop", "uid": uid}]})
    _, shown = team.admin.on_a_terminal("delete", f"crd/{name}", typed="n\n", after="[y/N]")
    assert "operated/data is used by pod/db" in shown


@pytest.mark.slow
@pytest.mark.parametrize("period", ["0s", "1s"])
def test_a_claim_can_ask_for_less_time(cluster: Cluster, period: str) -> None:
    team = new_team(cluster, f"scratch-{period}")
    volume = team.write("scratch", {"annotations": {UNDELETE_FOR: period}})
    team.delete(volume)
    wait_until(lambda: not team.files(volume), "the files are erased")
