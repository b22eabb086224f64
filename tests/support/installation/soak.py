"""Three installed machines with applications and load, and the faults that they must survive."""

from __future__ import annotations

import base64
import http.client
import itertools
import json
import ssl
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import yaml
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install_cluster,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.upgrades import derive_release, upgrade
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    import random  # noqa: TID251 - seeded
    from collections.abc import Callable, Iterable

    from tests.support.installation.machines import Lab, Machine
    from tests.support.installation.release import Release

_CONFIG_MAPS: Final = "/api/v1/namespaces/default/configmaps"
_WRITE_INTERVAL_S: Final = 0.2
_INGRESS: Final = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
"""


class Writer:
    """Creates ConfigMaps through all servers in turn, and remembers the acknowledged ones."""

    def __init__(self, lab: Lab) -> None:
        self.acknowledged: list[tuple[str, str]] = []
        """The name of each ConfigMap, and the server that acknowledged it."""
        self.paused = threading.Lock()
        self._lab = lab
        self._tls = self._administrator_tls(lab.machines[0])
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._write_until_stopped)
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def wait_for_writes(self, servers: Iterable[Machine]) -> None:
        """Wait until each of these servers has acknowledged another write."""
        names, start = {server.name for server in servers}, len(self.acknowledged)
        wait_until(
            lambda: names <= {server for _, server in self.acknowledged[start:]},
            f"{names} accept writes",
            300,
        )

    def _administrator_tls(self, server: Machine) -> ssl.SSLContext:
        """Read the first credentials, which must stay valid through all faults."""
        config = yaml.safe_load(server.run("cat /var/lib/decube/kubernetes/kubeconfig"))
        ca = config["clusters"][0]["cluster"]["certificate-authority-data"]
        user, file = config["users"][0]["user"], self._lab.directory / "administrator.pem"
        parts = (user["client-certificate-data"], user["client-key-data"])
        file.write_bytes(b"".join(map(base64.b64decode, parts)))
        context = ssl.create_default_context(cadata=base64.b64decode(ca).decode())
        context.load_cert_chain(file)
        return context

    def _write_until_stopped(self) -> None:
        with self._lab.switch.entered():
            for number, server in enumerate(itertools.cycle(self._lab.machines)):
                if self._stopped.wait(_WRITE_INTERVAL_S):
                    return
                with self.paused, suppress(OSError, http.client.HTTPException):
                    if self._create(server, f"load-{number}"):
                        self.acknowledged.append((f"load-{number}", server.name))

    def _create(self, server: Machine, name: str) -> bool:
        connection = http.client.HTTPSConnection(server.address, 6443, timeout=5, context=self._tls)
        try:
            body = json.dumps({"metadata": {"name": name}})
            connection.request("POST", _CONFIG_MAPS, body, {"Content-Type": "application/json"})
            return connection.getresponse().status == http.HTTPStatus.CREATED
        finally:
            connection.close()


class Soak:
    """The cluster. Each fault returns when the operator's part is done."""

    def __init__(self, lab: Lab, release: Release, chance: random.Random) -> None:
        self._lab, self._release, self._chance = lab, release, chance
        self._source = release.share(lab)
        self._numbers = itertools.count(1)
        write_traefik_archive(lab.media)
        self.machines = install_cluster(lab, self._source)
        for machine in self.machines:
            self._import_images(machine)
        first = self.machines[0]
        first.run("decube addons enable ingress")
        for manifests in (workloads.WEB, workloads.DATABASE, _INGRESS):
            workloads.apply(first, manifests)
        workloads.publish_job(first)
        first.run("decube jobs schedule create often report --cron '* * * * *'")
        workloads.fetch_service(first, "db")
        first.run("decube exec db-0 -- sh -c 'echo precious >> /data/index.html; sync'")
        node = json.loads(first.run("decube get pod db-0 -o json"))["spec"]["nodeName"]
        self.volume_machine = next(machine for machine in self.machines if machine.name == node)
        wait_for(first, "decube jobs runs", "SUCCEEDED")
        self.writer = Writer(lab)

    def choose_faults(self, count: int) -> list[Callable[[], None]]:
        """Return faults in random order, with each of them among the first seven."""
        quick = [self.cut_power_of_one, self.cut_power_of_all, self.partition_one]
        quick += [self.restore_snapshot, self.rotate_secret]
        # These take minutes, mostly of waiting for timeouts, so they come a third as often.
        slow = [self.replace_one, self.upgrade_all]
        faults = self._chance.sample(quick + slow, len(quick + slow))
        while len(faults) < count:
            faults += self._chance.sample(3 * quick + slow, len(3 * quick + slow))
        return faults[:count]

    def cut_power_of_one(self) -> None:
        machine = self._chance.choice(self.machines)
        machine.cut_power()
        self.writer.wait_for_writes(self._others(machine))
        machine.boot()

    def cut_power_of_all(self) -> None:
        for machine in self.machines:
            machine.cut_power()
        for machine in self._chance.sample(self.machines, len(self.machines)):
            machine.boot()

    def partition_one(self) -> None:
        machine = self._chance.choice(self.machines)
        machine.network.cut_to(other.address for other in self._others(machine))
        wait_until(lambda: machine.attempt("decube health").returncode, "it reports the partition")
        self.writer.wait_for_writes(self._others(machine))
        machine.network.heal()

    def replace_one(self) -> None:
        """Replace a machine without the volume, whose files would be gone with the disk."""
        self.replace(self._chance.choice(self._others(self.volume_machine)))

    def replace(self, machine: Machine) -> None:
        machine.cut_power()
        machine.erase_disk()
        self.writer.wait_for_writes(self._others(machine))
        machine.boot()
        join(machine, self._source, self._chance.choice(self._others(machine)))
        self._import_images(machine)

    def restore_snapshot(self) -> None:
        """Undo one write. The load pauses, because a restore undoes acknowledged writes too."""
        machine = self._chance.choice(self.machines)
        with self.writer.paused:
            machine.run("decube cluster snapshot")
            machine.run("decube kv put mistake made")
            machine.run("decube cluster restore --replace-data --yes")
            for server in self.machines:
                wait_for(server, "! decube kv get mistake 2>&1", "there is no key")

    def upgrade_all(self) -> None:
        later = derive_release(self._release, self._lab.media, next(self._numbers))
        self._source = f"/media/{later.directory.name}"
        for machine in self._chance.sample(self.machines, len(self.machines)):
            result = upgrade(machine, later)
            assert result["outcome"] == "succeeded", result
            wait_until_healthy(self.machines)

    def rotate_secret(self) -> None:
        show = "decube cluster-secret show | grep -v '^#' | head -n 1"
        machine = self._chance.choice(self.machines)
        old = machine.run(show)
        machine.run("decube cluster-secret rotate")
        new = machine.run(show)
        assert new != old
        for other in self._others(machine):
            wait_for(other, show, new)

    def verify(self) -> None:
        """Wait until everything works again, and check that nothing is lost."""
        wait_until_healthy(self.machines)
        self.writer.wait_for_writes(self.machines)
        server = self._chance.choice(self.machines)
        expected = {f"configmap/{name}" for name, _ in self.writer.acknowledged[:]}
        assert expected - set(wait_for(server, "decube get configmaps -o name").split()) == set()
        assert "precious" in workloads.fetch_service(server, "db")
        for machine in self.machines:
            wait_until(lambda at=machine: self._is_ingress_serving(at), "the Ingress serves", 300)
        wait_for(server, "decube jobs run report --wait", workloads.JOB_OUTPUT)

    def _is_ingress_serving(self, machine: Machine) -> bool:
        connection = http.client.HTTPConnection(machine.address, 80, timeout=5)
        try:
            with self._lab.switch.entered():
                connection.request("GET", "/")
            return connection.getresponse().read().startswith(b"web-")
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()

    def _import_images(self, machine: Machine) -> None:
        import_image(self._lab, machine)
        machine.run("decube agent import /media/traefik.tar")

    def _others(self, machine: Machine) -> list[Machine]:
        return [other for other in self.machines if other is not machine]
