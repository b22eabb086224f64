"""The shell blocks of the guides that no `Guide` runs, each with the reason.

A block is named by its start; "" stands for the other blocks of the page. A reason that names a
test is checked by `tests/tidy/test_guides.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tests.support.manual.pages import Block

_INSTALLED: Final = "run by tests/integration/installation/test_guides.py"
_SIGNED: Final = "run by tests/integration/installation/test_signed_installation.py"
_ALL_MACHINES: Final = (
    "it needs five machines; see tests/integration/installation/test_all_machines.py"
)
_NO_DOCKER: Final = "tests have no Docker engine and no registry"

NOT_RUN: Final[dict[str, dict[str, str]]] = {
    "postgresql.md": {"": "it needs the reader's database; see tests/integration/store_postgres"},
    "plans.md": {"": "it needs the reader's applications; see tests/integration/plans"},
    "usage.md": {"": "tests/integration/containers/test_deleted_pods.py has the pods for it"},
    "operations.md": {"": "it needs the id of an operation; see tests/integration/operations"},
    "access.md": {
        "decube certs issue --name bob": "tests/integration/access has the server that it needs",
        "decube access grant edit --group sso": "it needs the reader's identity provider",
        "sudo decube access": _INSTALLED,
        "jq": "tests do not have the package jq",
        "": "run by tests/integration/tour/test_access_guide.py",
    },
    "databases.md": {
        "decube apps scale": "it needs three machines; see tests/integration/databases"
    },
    "alerts.md": {"": "it needs the reader's mail server and chat; see tests/integration/alerts"},
    "addons.md": {
        "decube addons": "it pulls images; see tests/integration/containers/test_ingress_addon.py",
        "docker pull": _NO_DOCKER,
        "cp shop.yaml": _INSTALLED,
    },
    "application-backups.md": {
        "": "it needs the reader's applications; see tests/integration/backups"
    },
    "total-loss.md": {"": "run by tests/integration/installation/test_total_loss.py"},
    "volume-sizes.md": {"": "it needs the reader's volumes; see tests/integration/disk_images"},
    "machine-failures.md": {
        "kubectl label": "tests/integration/orchestrator/test_lost_nodes.py has the nodes for it"
    },
    "moving-volumes.md": {
        "": "it needs several nodes; see tests/integration/backups/test_moves.py"
    },
    "snapshots.md": {
        "age-keygen": "tests do not have the package age; DeCube does not need it",
        "decube snapshots create  ": "its `...` stands for the flags of the reader's own etcd",
    },
    "client.md": {"": "it needs a laptop; see tests/integration/packaging/test_client_wheel.py"},
    "compose.md": {"": "it pulls images; see tests/integration/containers/test_deploy.py"},
    "ci.md": {"": "it needs a pipeline; see tests/integration/applications"},
    "tasks.md": {
        "": "it needs an image; see tests/integration/containers/test_service_commands.py"
    },
    "schema-migrations.md": {"": "it needs the reader's application and its migrations"},
    "key-rotation.md": {"": "tests/integration/daemon/test_key_rotation.py has its server"},
    "cluster.md": {
        "decube cluster certs init": "it is for three machines with systemd",
        "sudo": "it is for three machines with systemd",
        "decube cluster snapshot": "its commands are alternatives for different failures",
        "": "run by tests/integration/tour/test_cluster_guide.py",
    },
    "example-runbooks.md": {
        "RUN=$(decube jobs run shop/dump": "it needs a database; see "
        "tests/integration/containers/test_example_runbooks.py",
        "decube apply -f examples/runbooks/restart": "it restarts machines; see "
        "tests/integration/jobs/test_restart_runbook.py",
    },
    "runbooks.md": {
        "vault auth": "it needs a Vault; see tests/integration/programs/test_vault_login.py",
    },
    "custom-installation.md": {
        "make wheel": "pip needs a package index, which the machines of tests cannot reach",
        "docker build": _NO_DOCKER,
        "export DECUBE_REPLICATION_TOKEN": _NO_DOCKER,
        "kube-apiserver": "`...` stands for the reader's own options",
    },
    "dev.md": {"": "run by tests/integration/tour/test_dev_guide.py"},
    "envtest.md": {
        "decube dev envtest-assets": "tests/integration/dev/test_envtest.py has its cases",
        "": "it needs the reader's operator; see tests/integration/dev/test_controller_runtime.py",
    },
    "executors.md": {
        "apt-get install": "it installs packages",
        "decube executor start --runtime kubernetes": "it needs the reader's Kubernetes cluster",
        "decube access tokens create --executor m1": "it needs an installed machine",
    },
    "job-choices.md": {
        "": "it needs a team and executors; see tests/integration/jobs/test_choices.py"
    },
    "jobs-from-git.md": {"": "it needs a Git host; see tests/integration/jobs/test_sources.py"},
    "job-teams.md": {"": "it needs several users; see tests/integration/jobs/test_namespaces.py"},
    "https.md": {
        "kubectl create secret tls": "it needs the certificate of the reader's domain",
        "decube https enable --agree-tos --dns": "it needs the reader's DNS provider",
        "decube https publish": "tests/integration/containers/test_https.py has its access control",
    },
    "install.md": {"sudo sh install.sh": _SIGNED},
    "export.md": {
        "": "it needs two clusters; see tests/integration/object_transfer/test_kubernetes.py"
    },
    "from-kubernetes.md": {
        "ssh old": "it needs ssh; see tests/integration/containers/test_migrated_volumes.py",
        "": "it needs two clusters; see tests/integration/object_transfer/test_kubernetes.py",
    },
    "jobs.md": {"decube jobs runs --state in_doubt": "its commands are alternatives for one run"},
    "machines.md": {"": "run by tests/integration/installation/test_machines.py"},
    "nodes.md": {
        "kubectl get csinodes": "see tests/integration/containers/test_csi_programs.py",
    },
    "releases.md": {
        "python3 -m venv": "it needs a package index; tests/integration/packaging does the same",
    },
    "teams.md": {"": "run by tests/integration/orchestrator/test_cli_teams.py"},
    "three-machines.md": {
        "sudo": _INSTALLED,
        "cd /var/lib/decube": "it is for three machines with TLS",
        "decube cluster upgrade": "it needs members of an older etcd",
        "etcdctl --endpoints OLD": "its commands are for two different clusters",
        "": "run by tests/integration/tour/test_three_machines_guide.py",
    },
    "virtual-addresses.md": {
        "": "it needs three machines; see tests/integration/installation/test_virtual_addresses.py",
    },
    "upgrade.md": {
        "sudo decube upgrade --trust-key": _ALL_MACHINES,
        "decube": _ALL_MACHINES,
        "sudo decube upgrade --release-key": _SIGNED,
        "sudo sh install.sh": _SIGNED,
        "sudo decube upgrade": _INSTALLED,
        "sudo /opt/decube/releases/NEWER": "it needs a release with a newer format of the data",
    },
    "custom-upgrade.md": {
        "/opt/decube/bin/decube replication": "it is for standbys that were installed manually",
        "docker compose": _NO_DOCKER,
        "": "run by tests/integration/packaging/test_upgrade.py",
    },
    "older-versions.md": {
        "": "run by tests/integration/installation/test_upgrade_from_releases.py"
    },
}


def reason_not_to_run(page: str, block: Block) -> str:
    """Return why no `Guide` runs a block, or ""."""
    text = block.text.removeprefix("$ ")
    return next((why for start, why in NOT_RUN.get(page, {}).items() if text.startswith(start)), "")
