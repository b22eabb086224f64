"""What services on real nodes see of a project's files, and what becomes of their writes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.containers.test_deploy import Shop
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator.backups import restic_on_path
from tests.support.waiting import wait_until

from decube.kube.unnamed_volumes import protocol
from decube.kube.unnamed_volumes.copies import COPIES, Copy, sub_path_expression

if TYPE_CHECKING:
    from pathlib import Path

FILES = """
name: shop
services:
  app:
    image: IMAGE
    user: "70:71"
    command: [sleep, "9999"]
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 1s}}
    volumes:
    - ./data:/data
    - ./app.db:/app.db
    - ./app.conf:/app.conf
    - ./site:/site:ro
    - ./keys:/keys:ro
    - ./app.conf:/keys/inner.conf:ro
    - HOST:/host:ro
    secrets: [{source: word, uid: "70", gid: "5", mode: 0400}]
    devices: ["/dev/zero:/dev/other:r"]
secrets: {word: {file: ./word.txt}}
""".replace("IMAGE", IMAGE)
SHARED = """
name: shop
services:
  web:
    image: IMAGE
    command:
    - sh
    - -c
    - '[ $$VERSION != fail ] && echo $$VERSION >>/uploads/starts && httpd -fp 80 -h /uploads'
    environment: [VERSION]
    stop_grace_period: 1s
    ports: ["8088:80"]
    volumes: ["./uploads:/uploads"]
    deploy: {replicas: "${REPLICAS}", update_config: {monitor: 1s, order: "${ORDER}"}}
""".replace("IMAGE", IMAGE)


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)


def execute(shop: Shop, target: str, script: str) -> str:
    done = shop.cli("exec", "-n", "shop", target, "--", "sh", "-c", script)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_writes_outlast_a_deployment_that_brings_new_files(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        shop = Shop(cluster, project := tmp_path / "shop")
        names = ("data/seed", "app.db", "app.conf", "site/run", "keys/key")
        write(tmp_path, {"host/file": "host\n"})
        write(project, {"compose.yaml": FILES.replace("HOST", str(tmp_path / "host"))})
        write(project, dict.fromkeys(names, "1\n"))
        (project / "site/run").chmod(0o775)
        (project / "keys/key").chmod(0o600)
        done = shop.deploy("")
        assert done.returncode == 0, done.stderr
        listing = "stat -c '%n %a %u:%g' /site/run /keys/key /run/secrets/word"
        assert execute(shop, "deploy/app", f"find /site; {listing}; cat /host/file").split(
            "\n"
        ) == [
            *("/site", "/site/run", "/site/run 775 0:0", "/keys/key 600 70:71"),
            *("/run/secrets/word 400 70:5", "host", ""),
        ]
        execute(shop, "deploy/app", "head -c1 /dev/other && ! (echo >/keys/key)")
        execute(shop, "deploy/app", "echo own | tee /data/upload /app.db /app.conf")

        write(project, dict.fromkeys(names, "2\n"))
        done = shop.deploy("")
        assert done.returncode == 0, done.stderr
        script = "cat /data/seed /data/upload /app.db /app.conf /keys/inner.conf /keys/key"
        assert execute(shop, "deploy/app", script).split() == ["2", "own", "own", "2", "2", "2"]

        label = "pod-security.kubernetes.io/enforce=baseline"
        cluster.kubectl("label", "namespace", "shop", label)
        rejected = "services.app.volumes (" + f"{tmp_path}/host), services.app.devices (/dev/zero)"
        wait_until(lambda: rejected in shop.deploy("").stderr, "the namespace's rule applies")

        # Without a builder, a pod stands for a service whose build context is mounted.
        mount = {"name": "code", "mountPath": "/etc", "subPathExpr": sub_path_expression("")}
        container = {"name": "main", "image": IMAGE, "command": ["sleep", "9999"]}
        annotations = {COPIES: protocol.encode([Copy("code", "code", image_path="/etc")])}
        spec = {
            "containers": [container | {"volumeMounts": [mount]}],
            "volumes": [{"name": "code", "emptyDir": {}}],
        }
        metadata = {"name": "code", "annotations": annotations}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        write(tmp_path, {"pod.json": json.dumps(pod)})
        cluster.kubectl("apply", "-n", "shop", "-f", str(tmp_path / "pod.json"))
        cluster.kubectl("wait", "-n", "shop", "--for=condition=Ready", "pod/code", "--timeout=90s")
        assert "root:x:0" in execute(shop, "code", "cat /etc/passwd")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_pods_share_a_volume_through_updates_a_backup_and_a_move(tmp_path: Path) -> None:
    with restic_on_path(tmp_path), cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        shop = Shop(cluster, project := tmp_path / "shop")
        write(project, {"compose.yaml": SHARED, "uploads/index.html": "page"})

        def deploy(version: str, order: str, replicas: int) -> None:
            done = shop.deploy(f"VERSION={version}\nORDER={order}\nREPLICAS={replicas}")
            assert done.returncode == 0, done.stderr

        def nodes() -> list[str]:
            return [pod["spec"].get("nodeName", "") for pod in shop.objects("pods")]

        deploy("a", "stop-first", 1)
        cluster.kubectl("scale", "-n", "shop", "deploy/web", "--replicas=2")
        why = ("why", "-n", "shop", "deploy/web")
        wait_until(lambda: "`deploy.replicas`" in shop.cli(*why).stdout, "why gives advice", 60)
        cluster.kubectl("scale", "-n", "shop", "deploy/web", "--replicas=1")
        deploy("b", "start-first", 1)
        wait_until(lambda: shop.page() == "page", "it responds")
        with shop.under_load() as pages:
            deploy("c", "start-first", 2)
            wait_until(lambda: len(nodes()) == 2, "the old pod is gone", 60)
        assert pages == {"page"}
        (source,) = set(nodes())

        write(project, {"uploads/index.html": "broken"})
        assert shop.deploy("VERSION=fail\nORDER=start-first\nREPLICAS=2").returncode != 0
        wait_until(lambda: len(nodes()) == 2 and shop.page() == "page", "its files are back", 60)

        for command in (("backups", "create"), ("volumes", "move", "copy-of-uploads")):
            done = shop.cli(*command, "-n", "shop")
            assert done.returncode == 0, done.stdout + done.stderr
        (target,) = {"one", "two"} - {source}
        wait_until(lambda: nodes() == [target] * 2 and shop.page() == "page", "it has moved", 120)
        assert set(execute(shop, "deploy/web", "cat /uploads/starts").split()) == set("abc")
