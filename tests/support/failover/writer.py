"""A Compose application that commits to SQLite ten times a second, and reports each commit."""

from __future__ import annotations

import json
import shlex
import shutil
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, Literal

from tests.support.failover.faults import lab_of_three
from tests.support.failover.history import History, collecting
from tests.support.failover.logs import printing_logs_on_failure
from tests.support.installation.bank import push_directory
from tests.support.installation.cluster import install_cluster, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.installation.shop import copy_program
from tests.support.installation.xfsprogs import install_xfsprogs
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.kube.fencing.protocol import LEASE_S

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.machines import Lab, Machine
    from tests.support.installation.release import Release

Protection = Literal["singleton", "replicated"]
NAME: Final = "ledger"
_SQLITE: Final = "sqlite3 -bail -cmd '.timeout 10000' /data/writes.db"
_SCRIPT: Final = f"""mkdir -p /data; read -r id < /proc/sys/kernel/random/uuid; n=0
{_SQLITE} 'pragma journal_mode = wal; create table if not exists
  writes (writer, sequence, padding, primary key (writer, sequence))' || exit 1
while sleep 0.1; do
  echo "insert into writes values ('$id', $((n += 1)), randomblob(2000)); select '$id $n';"
done | {_SQLITE} | nc "$@"
"""  # noqa: S608 - no input of a user
_RECOVERY_S_MAX: Final = 300.0


class Writer:
    """The application on three machines, and a user who may edit only its namespace."""

    def __init__(
        self, lab: Lab, release: Release, history: History, protection: Protection
    ) -> None:
        self.history, self._lab, self._protection = history, lab, protection
        self.machines = install_cluster(lab, release.share(lab))
        for machine in self.machines:
            install_xfsprogs(machine)
        shutil.copy(require("kubectl"), lab.media / "kubectl")
        admin = Laptop(lab, release.command)
        admin.log_in_as_administrator(self.machines[0])
        copy_program(require("sqlite3"), files := admin.home / "root")
        Image().unpack(files)
        (files / "write").write_text(_SCRIPT)
        self._image = push_directory(admin, NAME, files)
        admin.run(f"access grant edit --user ada -n {NAME}")
        self.user = Laptop(lab, release.command, "ada")
        self.user.log_in(self.machines[0])

    def deploy(self, port: int) -> None:
        service: dict[str, Any] = {
            "image": self._image,
            "command": ["sh", "/write", self._lab.switch.address, str(port)],
            "environment": {"PATH": "/bin:/usr/bin"},
            "stop_grace_period": "1s",
            "restart": "always",
        }
        project: dict[str, Any] = {"name": NAME, "services": {"db": service}}
        if self._protection == "singleton":
            service["x-decube"] = {"singleton": True}
        else:
            service["volumes"] = ["data:/data"]
            project["volumes"] = {"data": {"x-decube": {"replicated": True}}}
        self._deploy(project)

    def overload(self, loops_per_machine: int) -> None:
        """Keep this many processes busy on each machine, beside the writer."""
        script = f"for n in $$(seq {loops_per_machine}); do while :; do :; done & done; wait"
        project = json.loads((self.user.home / "compose.yaml").read_text())
        project["services"]["load"] = {
            "image": self._image,
            "command": ["sh", "-c", script],
            "deploy": {"mode": "global"},
        }
        self._deploy(project)

    def _deploy(self, project: dict[str, Any]) -> None:
        (self.user.home / "compose.yaml").write_text(json.dumps(project))
        self.user.run("deploy --timeout 10m")

    def wait_until_recovered(self) -> list[Machine]:
        """Wait for a healthy cluster with one pod that writes. Return its machine first."""
        wait_until_healthy(self.machines)

        def has_one_pod() -> bool:
            pods = self.list_objects("pods")
            unfinished = [pod for pod in pods if pod["status"]["phase"] != "Failed"]
            return len(unfinished) == 1 and "deletionTimestamp" not in unfinished[0]["metadata"]

        wait_until(has_one_pod, "only one pod is left", _RECOVERY_S_MAX)
        if self._protection == "replicated":
            wait_until(self._has_current_copy, "the copy is current", _RECOVERY_S_MAX)
        self.history.wait_for_next(limit_s=_RECOVERY_S_MAX)
        time.sleep(LEASE_S / 2)  # noqa: TID251 - a new partner learns of its role
        address = self.history.wait_for_next().address
        return sorted(self.machines, key=lambda machine: machine.address != address)

    def _has_current_copy(self) -> bool:
        return [copy["state"] for copy in self._read_copies()["copies"]] == ["Current"]

    def reported_losses_s(self) -> dict[str, int]:
        """Return the seconds of writes that each failover says it has lost, by its id."""
        failovers = self._read_copies()["failovers"] if self._protection == "replicated" else ()
        return {item["id"]: item["lost_s"] for item in failovers if item.get("lost_s") is not None}

    def _read_copies(self) -> dict[str, Any]:
        kubectl = 'eval "$(decube kubeconfig)"; /media/kubectl'
        script = f"{kubectl} get --raw /decube/v1/replicas/{NAME}"
        return dict(json.loads(wait_for(self.machines[0], script)))

    def list_objects(self, resource: str) -> list[dict[str, Any]]:
        return list(json.loads(self.user.run(f"get {resource} -n {NAME} -o json"))["items"])

    def read_database(self) -> tuple[set[tuple[str, int]], float]:
        """Check that the database is sound. Return its writes, and a time before they were read."""
        began_s = time.monotonic()
        sql = shlex.quote("pragma integrity_check; select writer, sequence from writes")
        verdict, *lines = self.user.run(f"exec -n {NAME} deploy/db -- {_SQLITE} {sql}").splitlines()
        assert verdict == "ok"
        rows = (line.split("|") for line in lines)
        return {(writer, int(sequence)) for writer, sequence in rows}, began_s


@contextmanager
def running_writer(directory: Path, release: Release, protection: Protection) -> Iterator[Writer]:
    """Install three servers, and deploy the application."""
    history = History()
    with (
        lab_of_three(directory) as lab,
        lab.switch.entered(),
        collecting(history, lab.switch.address) as port,
        printing_logs_on_failure(lab),
    ):
        writer = Writer(lab, release, history, protection)
        writer.deploy(port)
        yield writer
