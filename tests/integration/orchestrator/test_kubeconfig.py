"""`decube kubeconfig` on a real server."""

from __future__ import annotations

import base64
import json
import stat
from pathlib import Path

from tests.support.cli import Cli, InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in, turn_on_access_control
from tools.servers import NodeProcess


def test_the_file_is_found_and_copied(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        cli = Cli({"DECUBE_ADDRESS": server.rest_address}, reason="it finds the owner's file")
        assert cli("kubeconfig").stdout == f"export KUBECONFIG={server.kubeconfig}\n"
        copy = tmp_path / "new" / "config"
        assert cli("kubeconfig", "--file", str(copy), "-o", "name").stdout == f"{copy}\n"
        assert copy.read_bytes() == server.kubeconfig.read_bytes()
        assert stat.S_IMODE(copy.stat().st_mode) == 0o600
        key = json.loads(copy.read_bytes())["users"][0]["user"]["client-key-data"]
        assert b"BEGIN EC PRIVATE KEY" in base64.b64decode(key), "fabric8 needs this form"
        again = cli("kubeconfig", "--file", str(copy))
        assert (again.returncode, "exists already" in again.stderr) == (4, True)


def test_a_server_without_orchestrator_is_named(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as server:
        server.ensure_started()
        turn_on_access_control(server)
        done = logged_in(server, "view")("kubeconfig")
        assert done.returncode != 0
        assert "decube up --orchestrator" in done.stderr


def test_every_command_works_as_the_user_who_logged_in(tmp_path: Path) -> None:
    """After `access init`, these commands failed for the owner, and never worked for others."""
    with Orchestrator(tmp_path, DECUBE_JOBS_ENABLED="false") as server:
        server.ensure_started()
        ada, eve, owner = (user_of(server, name) for name in ("ada", "eve", "owner"))
        output_of(ada, "access init --user ada --yes")
        output_of(ada, "access grant view --user eve")
        assert eve("login", typed=output_of(ada, "access tokens create eve")).returncode == 0
        manifest = tmp_path / "map.yaml"
        manifest.write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")

        for administrator in (ada, owner):
            output_of(administrator, f"apply -f {manifest}")
            command = output_of(administrator, "nodes token create")
            assert command.startswith(f"decube agent --server {server.kubernetes_address} ")
        assert output_of(owner, "kubeconfig -o name") == str(server.kubeconfig)
        assert output_of(eve, "get configmaps a -o name") == "configmap/a"
        for command in (f"apply -f {manifest}", "get secrets", "nodes token create"):
            assert eve(*command.split()).returncode == 11, command

        file = Path(output_of(eve, "kubeconfig -o name"))
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        assert "eve" in server.kubectl(f"--kubeconfig={file}", "auth", "whoami")
        server.kubectl(f"--kubeconfig={file}", "auth", "can-i", "list", "pods.metrics.k8s.io")

        listed = {"KUBECONFIG": f"{tmp_path / 'missing'}:{file}:{server.kubeconfig}"}
        with_variable = ada.with_variables(**listed)
        assert 'User "eve"' in with_variable("get", "secrets").stderr
        output_of(with_variable, f"get secrets --address http://{server.rest_address}")
        output_of(eve, "logout")
        assert not file.exists()


def user_of(server: Orchestrator, name: str) -> InnerCli:
    home = str(server.directory / name)
    environment = {"DECUBE_ADDRESS": server.rest_address, "XDG_CONFIG_HOME": home}
    return InnerCli(environment, reason="the test itself turns access control on, and logs in")


def output_of(cli: InnerCli, command: str) -> str:
    done = cli(*command.split())
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout.strip()
