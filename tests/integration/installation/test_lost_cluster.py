"""Three machines with PostgreSQL are destroyed. The cluster secret and a bucket bring all back."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.clouds.s3 import BUCKET, s3_server
from tests.support.installation.cluster import install, join, wait_for, wait_until_healthy
from tests.support.installation.machines import Lab
from tests.support.installation.shop import write_postgres_root
from tests.support.tools import ROOT
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server
    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [
    pytest.mark.slow,
    pytest.mark.requires("root", "PostgreSQL"),
    pytest.mark.timeout(2400),
]
IMAGE = "localhost/postgres:1"
DATABASES = ("db-0", "db-1")
START = """
if [ ! -d $PGDATA ]; then
  initdb --auth trust --no-sync
  echo 'create table orders (id serial primary key, text text)' | postgres --single postgres
fi
(while sleep 1; do yes "$ORDER" | psql -q >/dev/null || true; done) &
exec postgres -k /run
"""
ORDER = "insert into orders (text) values (md5(random()::text)); select pg_sleep(0.01);"


def manifests(programs: Path) -> str:
    """Return two databases that write all the time, with the hooks of the manual."""
    guide = (ROOT / "docs/operate/application-backups.md").read_text()
    (recipe,) = re.findall(r"(?s)### PostgreSQL.*?```yaml\n(.*?)```", guide)
    hooks = yaml.safe_load(recipe.replace("/var/lib/postgresql/data", "/data"))
    variables = {"PATH": f"/bin:{programs}", "PGDATA": "/data/pgdata", "PGHOST": "/run"}
    container = {
        "name": "postgres",
        "image": IMAGE,
        "command": ["sh", "-ec", START],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "envFrom": [{"secretRef": {"name": "orders"}}],
        "readinessProbe": {"exec": {"command": ["pg_isready"]}, "periodSeconds": 1},
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("data", "run")],
    }
    pod = {
        "containers": [container],
        "securityContext": {"runAsUser": 70, "runAsGroup": 70},
        "volumes": [{"name": "run", "emptyDir": {}}],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec = {
        "replicas": len(DATABASES),
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}, **hooks}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    items = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}},
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "orders"}}
        | {"stringData": {"ORDER": ORDER}},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec},
    ]
    return yaml.safe_dump_all(items)


def install_three(lab: Lab, release: str, bucket: S3Server, options: str = "") -> list[Machine]:
    machines = [lab.add() for _ in range(3)]
    environment = "".join(f"{name}={value}\n" for name, value in bucket.environment.items())
    for machine in machines:
        machine.run("mkdir -p /etc/decube; umask 077; cat > /etc/decube/environment", environment)
    options += f" --set snapshot.location=s3://{BUCKET}/prod"
    token = install(machines[0], release, options)["join"]["token"]
    for machine in machines[1:]:
        join(machine, release, machines[0], token=token)
    wait_until_healthy(machines)
    for machine in machines:
        machine.run(f"decube agent import --name {IMAGE} /media/postgres")
    return machines


def query(server: Machine, pod: str, sql: str) -> str:
    return wait_for(server, f'decube exec -n shop {pod} -- psql -Atc "{sql}"').strip()


def last_order(server: Machine, pod: str) -> int:
    return int(query(server, pod, "select coalesce(max(id), 0) from orders"))


def digest(server: Machine, pod: str, last: int) -> str:
    rows = "count(*), md5(string_agg(id || text, '' order by id))"
    return query(server, pod, f"select {rows} from orders where id <= {last}")  # noqa: S608


def committed(server: Machine, pod: str) -> tuple[int, str]:
    """Wait for new transactions. Return the last one, and a digest of all up to it."""
    before = last_order(server, pod)
    wait_until(lambda: last_order(server, pod) > before + 100, f"{pod} writes")
    return (last := last_order(server, pod)), digest(server, pod, last)


def test_new_machines_get_each_transaction_back(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab, lab.switch.entered(), s3_server(lab.switch.address) as bucket:
        shared = release.share(lab)
        programs = write_postgres_root(lab.media / "postgres", "pg_basebackup")
        old = install_three(lab, shared, bucket)
        server = old[1]
        server.run("decube apply -n shop -f -", manifests(programs))
        server.run("decube cluster-secret save /root/secret")
        (lab.media / "cluster-secret.key").write_text(server.run("cat /root/secret"))
        for pod in DATABASES:
            committed(server, pod)
        server.run("decube backups create -n shop")  # The one that counts is incremental.
        before = {pod: committed(server, pod) for pod in DATABASES}
        assert json.loads(server.run("decube backups create -n shop -o json"))["errors"] == []
        for machine in old:
            machine.cut_power()
            machine.erase_disk()

        server = install_three(lab, shared, bucket, "--secret-file /media/cluster-secret.key")[2]
        assert len(server.run("decube backups list -A -o name").split()) == 2
        server.run("decube backups restore -n shop")
        for pod, (last, expected) in before.items():
            assert digest(server, pod, last) == expected
        server.run("decube backups verify -n shop; decube backups create -n shop")

        last, expected = committed(server, "db-0")
        assert "were stopped for" in server.run("decube volumes move data-db-0 -n shop")
        assert digest(server, "db-0", last) == expected
        committed(server, "db-0")
