"""With everything on, a snapshot and the cluster secret replace a lost server."""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.users import laptop_beside

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
}
JOB = {
    "name": "check",
    "command": ["sh", "-c", 'test "$KEY" = battery'],
    "env_vars": {"secrets": [{"name": "KEY"}]},
}


def run_with_volumes(cluster: Cluster, name: str, script: str) -> str:
    """Run a pod that has the claim in /data and the Secret in /db, and return its log."""
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "db", "secret": {"secretName": "db"}},
    ]
    mounts = [{"name": each, "mountPath": f"/{each}"} for each in ("data", "db")]
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": mounts}
    cluster.run_pod(name, containers=[main], volumes=volumes, restartPolicy="Never")
    cluster.wait_for_phase(name, "Succeeded")
    return cluster.logs(name)


def test_a_snapshot_and_the_secret_restore_everything(tmp_path: Path) -> None:
    """The manual named only the key of the jobs: Secrets were unreadable, and nodes NotReady."""
    data, backups, secret = tmp_path / "data", tmp_path / "backups", tmp_path / "kept-secret"
    with cluster_of_one(tmp_path) as cluster:

        def decube(user: str, *arguments: str, typed: str = "", code: int = 0) -> str:
            home = {"DECUBE_ADDRESS": cluster.rest_address, "XDG_CONFIG_HOME": str(tmp_path / user)}
            if user == "owner":
                cli = InnerCli(home, reason="it turns on access control, and restores the files")
            else:
                cli = laptop_beside(cluster, tmp_path / user).with_variables(**home)
            done = cli(*arguments, typed=typed)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stdout

        def new_token(*arguments: str) -> str:
            created = decube("owner", "access", "tokens", "create", *arguments, "-o", "json")
            return str(json.loads(created)["token"])

        decube("owner", "access", "init", "--user", "owner", "--yes")
        for user, role in (("ada", "admin"), ("bob", "edit")):
            decube("owner", "access", "grant", role, "--user", user)
            decube(user, "login", typed=new_token(user))
        of_executor = {"DECUBE_TOKEN": new_token("--executor", "builder")}
        decube("ada", "jobs", "create", "-f", "-", typed=json.dumps(JOB))
        decube("ada", "jobs", "secrets", "set", "check", "KEY", typed="battery")
        cluster.kubectl("create", "secret", "generic", "db", "--from-literal=password=horse")
        cluster.objects.apply(CLAIM)
        run_with_volumes(cluster, "writer", "echo written > /data/file")
        decube("bob", "snapshots", "create")
        secret.write_text(decube("owner", "cluster-secret", "show", "--data-dir", str(data)))
        shutil.copytree(data / "snapshots", backups / "snapshots")

        cluster.kill()
        shutil.rmtree(data)
        options = ("--from", str(backups), "--data-dir", str(data), "--secret-file", str(secret))
        decube("owner", "snapshots", "restore", *options)
        cluster.ensure_started()

        # Only the agent that ran before, with its old certificate, can run this pod.
        log = run_with_volumes(cluster, "reader", "cat /data/file /db/password")
        assert log.split() == ["written", "horse"]
        cluster.kubectl("wait", "--for=condition=Ready", "node/one", "--timeout=50s")
        with closing(ExecutorProcess(tmp_path / "executor", cluster.rest_address)) as executor:
            executor.name = "builder"
            executor.start(environment=of_executor)
            decube("bob", "jobs", "run", "check", "--wait")
        decube("bob", "access", "tokens", "list", code=11)
        decube("nobody", "jobs", "list", code=10)
