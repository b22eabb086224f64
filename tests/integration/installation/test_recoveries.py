"""`install --restore` in other cases than a plain total loss, and `volumes recover` with images."""

from __future__ import annotations

import json
import shlex
import subprocess
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.clouds.s3 import BUCKET, s3_server
from tests.support.installation.cluster import install, join, ready_nodes, wait_for
from tests.support.installation.machines import Lab
from tests.support.nodes.images import Image
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]
LOCATION = f"s3://{BUCKET}/prod"
KEY_OPTION = "--secret-file /media/secret.key"
START = "echo started >> /data/starts; trap exit TERM; sleep 1000000 & wait"


def deploy(lab: Lab, server: Machine, namespace: str, near: Machine | None = None) -> None:
    """Run a pod with an image of the cluster, whose volume has the name of the namespace."""
    (lab.media / "app.tar").write_bytes(Image().archive("app"))
    manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    server.run("decube apply -f -", yaml.safe_dump(manifest))
    image = server.run(f"decube images push /media/app.tar -n {namespace}").strip()
    mounts = [{"name": "data", "mountPath": "/data"}]
    container = {"name": "app", "image": image, "command": ["sh", "-c", START]}
    pod: dict[str, object] = {"containers": [container | {"volumeMounts": mounts}]}
    if near is not None:
        name = {"key": "kubernetes.io/hostname", "operator": "In", "values": [near.name]}
        terms = [{"weight": 100, "preference": {"matchExpressions": [name]}}]
        pod["affinity"] = {
            "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}
        }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec = {
        "selector": {"matchLabels": {"app": "app"}},
        "template": {"metadata": {"labels": {"app": "app"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    workload = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "app"}}
    server.run(f"decube apply -n {namespace} -f -", yaml.safe_dump(workload | {"spec": spec}))
    write(server, namespace, namespace)


def write(server: Machine, namespace: str, text: str) -> None:
    wait_for(server, f"decube exec -n {namespace} app-0 -- sh -c 'echo {text} > /data/text'")


def read(server: Machine, namespace: str) -> str:
    return server.run(f"decube exec -n {namespace} app-0 -- cat /data/text").strip()


def configure(server: Machine, version: str) -> None:
    settings = {"kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"version": version}}
    server.run("decube apply -n shop -f -", yaml.safe_dump({"apiVersion": "v1", **settings}))


def save_secret(lab: Lab, server: Machine) -> None:
    (lab.media / "secret.key").write_text(server.run("decube cluster-secret show"))


def destroy(machine: Machine) -> None:
    machine.cut_power()
    machine.erase_disk()


def test_newer_backups_on_a_machine_of_the_same_name(tmp_path: Path, release: Release) -> None:
    """The old cluster has its location only in its settings, and one volume has no backup."""
    with Lab(tmp_path) as lab, lab.switch.entered(), s3_server(lab.switch.address) as bucket:
        source, old = release.share(lab), lab.add()
        variables = "".join(f"{name}={value}\n" for name, value in bucket.environment.items())
        old.run("mkdir /etc/decube; cat > /etc/decube/environment", variables)
        install(old, source, f"--set snapshot.location={LOCATION}")
        old.run("decube backups schedule --off -A")
        save_secret(lab, old)
        for namespace in ("shop", "unsaved", "gone"):
            deploy(lab, old, namespace)
        configure(old, "one")
        old.run("decube backups create -n gone; decube delete namespace gone --yes")
        snapshot = json.loads(old.run("decube snapshots create -o json"))["id"]
        earlier = {key for key in bucket.object_keys() if snapshot in key}
        configure(old, "two")
        deploy(lab, old, "late")
        old.run("decube backups create -n shop; decube backups create -n late")
        destroy(old)
        for key in {key for key in bucket.object_keys() if key.startswith("prod/snap")} - earlier:
            bucket.client().delete_object(Bucket=BUCKET, Key=key)

        new = lab.add()
        (lab.media / "variables").write_text(variables)
        restore = f"install --restore {LOCATION} {KEY_OPTION} --name {old.name}"
        command = f"env $(cat /media/variables) {source}/bin/decube {restore}"
        wait = "until grep -q 'restoring volumes' /root/log; do kill -0 $!; sleep 0.1; done"
        new.run(f"touch /root/log; {command} >/root/log 2>&1 & {wait}; kill $! || true")
        new.run("systemctl kill --signal KILL decube")
        done = new.attempt(command, timeout_s=1200)
        assert done.returncode != 0, done.stdout
        assert "volume unsaved/data-app-0: no backup has its files" in done.stdout, done.stdout
        assert done.stdout.count("Not back") == 2, done.stdout  # with its StatefulSet
        for name in ("shop", "late"):
            assert read(new, name) == name
            assert f"The data of {name} is from" in done.stdout
        assert "two" in new.run("decube get configmap settings -n shop -o yaml")
        assert new.attempt("decube get namespace gone").returncode != 0
        assert len(new.run("ls /var/lib/decube/agent/storage").split()) == 2
        wait_for(new, "decube doctor || true", "has not brought back volume unsaved/data-app-0")

        write(new, "shop", "since")
        configure(new, "three")
        new.run("decube delete namespace unsaved --yes")
        new.run(command)
        assert read(new, "shop") == "since"
        assert "three" in new.run("decube get configmap settings -n shop -o yaml")


def test_a_surviving_node_keeps_its_files_and_has_the_copy(
    tmp_path: Path, release: Release
) -> None:
    with Lab(tmp_path) as lab:
        source, server, node = release.share(lab), lab.add(), lab.add()
        install(server, source)
        join(node, source, server, role="node")
        save_secret(lab, server)
        deploy(lab, server, "lost", near=server)
        deploy(lab, server, "alive", near=node)
        server.run("decube backups create -n lost; decube backups create -n alive")
        snapshot = json.loads(server.run("decube snapshots create -o json"))["id"]
        copy = f"/var/lib/decube/agent/copies/{server.name}"
        manifests = server.run("cd /var/lib/decube; ls backups/*/objects/snapshots/*").split()
        wait_for(node, f"cd {copy}; ls snapshots/{snapshot}/manifest* {' '.join(manifests)}")
        write(server, "alive", "newer")
        destroy(server)
        subprocess.run(["cp", "-a", node.path(copy), lab.media / "copy"], check=True)

        new = lab.add()
        command = f"{source}/bin/decube install --restore /media/copy {KEY_OPTION}"
        done = new.attempt(command, timeout_s=1200)
        assert done.returncode != 0, done.stdout
        assert f"node {node.name}: it still runs" in done.stdout, done.stdout + done.stderr
        assert read(new, "lost") == "lost"

        node.run(f"decube join {new.address}")
        new.run(command)
        assert read(new, "alive") == "newer"
        assert new.run("decube exec -n alive app-0 -- cat /data/starts") == "started\n"


def test_one_machine_comes_back_from_its_directory(tmp_path: Path, release: Release) -> None:
    """The directory was taken for the new location although it could not be written."""
    with Lab(tmp_path) as lab:
        source, machine = release.share(lab), lab.add()
        install(machine, source)
        machine.run("install -d -o decube /mnt/backups")
        machine.run("decube backups location set /mnt/backups --save-secret /root/secret.key")
        save_secret(lab, machine)
        deploy(lab, machine, "shop")
        machine.run("decube backups create -n shop; decube snapshots create")
        machine.run("systemctl stop decube")
        subprocess.run(["cp", "-a", machine.path("/mnt/backups"), lab.media], check=True)

        # The first is read-only. The second is the same disk, mounted at another path.
        for directory, location in (("/media/backups", "/var/lib/decube"), ("/srv/disk",) * 2):
            destroy(machine)
            machine.boot()
            machine.run("cp -a /media/backups /srv/disk")
            install(machine, source, f"--restore {directory} {KEY_OPTION}")
            assert read(machine, "shop") == "shop"
            backup = json.loads(machine.run("decube backups create -n shop -o json"))
            assert (backup["phase"], backup["location"]) == ("Succeeded", location)


def test_wrong_input_changes_nothing(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab, lab.switch.entered(), s3_server(lab.switch.address) as bucket:
        source, machine = release.share(lab), lab.add()
        variables = "".join(f"export {n}={value}\n" for n, value in bucket.environment.items())
        (lab.media / "bucket.env").write_text(variables)
        (lab.media / "other.key").write_text("0123456789abcdef" * 4)
        no_keys = shlex.join(f"{n}={v}" for n, v in bucket.environment.items() if "_KEY" not in n)
        credentials = "--credentials-file /media/bucket.env"
        install(machine, source)
        machine.run(f"decube backups location set {LOCATION} {credentials} --save-secret /root/key")
        save_secret(lab, machine)
        destroy(machine)
        machine.boot()

        def rejected(arguments: str) -> str:
            done = machine.attempt(
                f"env {no_keys} {source}/bin/decube install --restore {arguments}"
            )
            assert done.returncode != 0, done.stdout
            machine.run("test ! -e /var/lib/decube -a ! -e /opt/decube -a ! -e /etc/decube")
            return done.stderr

        assert "no credentials" in rejected(f"{LOCATION} {KEY_OPTION}")
        assert "no snapshot" in rejected(f"{LOCATION}-other {credentials} {KEY_OPTION}")
        assert "secret" in rejected(f"{LOCATION} {credentials} --secret-file /media/other.key")
        bucket.require_keys(required=True)
        assert "key is not known" in rejected(f"{LOCATION} {credentials} {KEY_OPTION}")
        bucket.require_keys(required=False)
        install(machine, source, f"--restore {LOCATION} {credentials} {KEY_OPTION}")
        machine.run("decube snapshots create")


def test_volumes_recover_brings_back_images_too(tmp_path: Path, release: Release) -> None:
    """It waited five minutes for pods without an image, and gave up before the next namespace."""
    with Lab(tmp_path) as lab:
        source, server, node = release.share(lab), lab.add(), lab.add()
        install(server, source)
        join(node, source, server, role="node")
        for namespace in ("first", "second"):
            deploy(lab, server, namespace, near=node)
            server.run(f"decube backups create -n {namespace}")
        destroy(node)
        server.run("rm -r /var/lib/decube/images/*")
        (image,) = json.loads(server.run("decube images list -n first -o json"))["images"]
        spec = {"nodeName": server.name, "containers": [{"name": "a", "image": image["reference"]}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec}
        server.run("decube apply -n first -f -", yaml.safe_dump(pod))
        wait_for(server, "decube why pod/a -n first || true", "decube backups restore")
        wait_until(lambda: ready_nodes(server) == {server.name}, "the node is lost", 300)

        server.run(f"decube volumes recover --from {node.name} --yes")
        assert [read(server, name) for name in ("first", "second")] == ["first", "second"]
