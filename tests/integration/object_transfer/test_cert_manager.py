"""cert-manager's real CRDs and chains of owners, in a migration that is killed again and again."""

from __future__ import annotations

import json
import random  # noqa: TID251 - the points at which the command is killed
import select
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.support.cli import Cli
from tests.support.orchestrator.migration_source import Clients, kubernetes_source
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require

from decube.object_transfer.items import MANAGER

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

MODULE = "github.com/cert-manager/cert-manager@v1.21.1"
COUNT = 40
CONFIG_MAPS = 520
"""More than one page of a list."""
KINDS = "certificates,certificaterequests,secrets,configmaps,jobs -n certs"
ISSUER = {"issuerRef": {"name": "own"}}
READY = {"type": "Ready", "status": "True", "observedGeneration": 1}


def create(cluster: Clients, objects: list[dict[str, Any]]) -> None:
    listed = {"apiVersion": "v1", "kind": "List", "items": objects}
    cluster.kubectl("create -n certs -f -", given=json.dumps(listed))


def build(
    kind: str, name: str, owner: dict[str, Any] | None = None, **fields: object
) -> dict[str, Any]:
    versions = {"Secret": "v1", "ConfigMap": "v1", "Job": "batch/v1"}
    metadata: dict[str, object] = {"name": name}
    if owner:
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True}
        metadata["ownerReferences"] = [{**reference, "name": name, "uid": owner["metadata"]["uid"]}]
    version = versions.get(kind, "cert-manager.io/v1")
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def fill(old: Clients, directory: Path) -> None:
    command = [str(require("go")), "mod", "download", "-json", MODULE]
    module = json.loads(
        subprocess.run(command, cwd=directory, capture_output=True, check=True).stdout
    )
    old.kubectl("apply --server-side -f", str(Path(module["Dir"], "deploy", "crds")))
    old.kubectl("wait crd --all --for=condition=Established")
    old.kubectl("create namespace certs")
    names = [f"site-{number}" for number in range(COUNT)]
    create(old, [build("Issuer", "own", spec={"selfSigned": {}})])
    create(old, [build("Certificate", name, spec={"secretName": name, **ISSUER}) for name in names])
    found = old.objects("certificates -n certs")
    ready = [{**obj, "status": {"revision": 3, "conditions": [READY]}} for obj in found.values()]
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": ready})
    old.kubectl("replace --subresource=status -f -", given=listed)
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}}
    objects = [build("ConfigMap", f"page-{number}") for number in range(CONFIG_MAPS)]
    for name in names:
        owner = found[f"Certificate/{name}"]
        objects += [
            build("CertificateRequest", name, owner, spec={"request": "YQ==", **ISSUER}),
            build("Secret", name, owner, stringData={"tls.key": name}),
            build("Job", name, spec={"activeDeadlineSeconds": 1, "template": template}),
        ]
    create(old, objects)
    old.kubectl("wait -n certs job --all --for=condition=Failed --timeout=5m")


def revision(server: Orchestrator) -> int:
    response = Clients(server.kubeconfig).kubectl("get --raw /api/v1/namespaces?limit=1")
    return int(json.loads(response)["metadata"]["resourceVersion"])


def test_a_killed_migration_continues_and_loses_nothing(tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    with kubernetes_source(tmp_path / "old") as old, Orchestrator(tmp_path) as server:
        server.ensure_started()
        fill(old, tmp_path)
        reason = "the subject is the kills; test_kubernetes.py migrates as a user"
        cli = Cli({"DECUBE_ADDRESS": server.rest_address}, reason=reason)
        new = Clients(server.kubeconfig)
        migrate = ("migrate", "kubernetes", "--from", str(old.kubeconfig), "--yes", "-o=json")
        kills = 0
        while True:
            goal = revision(server) + random.randint(1, 300)  # noqa: S311
            with cli.start(*migrate) as process:
                while process.poll() is None and revision(server) < goal:
                    assert process.stdout is not None
                    if select.select([process.stdout], [], [], 0)[0]:
                        process.stdout.read()  # It has finished, and prints its result.
                if process.poll() is not None:
                    break
                process.kill()
                kills += 1
        assert kills >= 3

        before, originals = new.objects(KINDS), old.objects(KINDS)
        done = cli(*migrate)
        assert done.returncode == 0, done.stdout + done.stderr
        assert json.loads(done.stdout)["written"] == 0
        assert new.objects(KINDS) == before
        assert before.keys() == originals.keys()
        assert new.objects("pods -n certs") == {}, "a finished Job ran again"
        assert "SuccessfulCreate" not in new.kubectl("get events -n certs")
        for name, obj in before.items():
            managers = obj["metadata"].get("managedFields", ())
            assert MANAGER not in {entry["manager"] for entry in managers}
            for owner in obj["metadata"].get("ownerReferences", ()):
                assert owner["uid"] == before[f"Certificate/{owner['name']}"]["metadata"]["uid"]
            assert obj.get("status") == originals[name].get("status")
            assert ("ownerReferences" in obj["metadata"]) == (
                "ownerReferences" in originals[name]["metadata"]
            )
