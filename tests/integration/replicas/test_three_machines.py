"""PostgreSQL and SQLite of two Compose files keep their data when their machines stop."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.integration.installation.test_shutdown import START_LOGIND
from tests.support.failover.logs import print_logs, printing_logs_on_failure
from tests.support.installation.bank import deploy_both, read_marks, wait_for_transfers, write_mark
from tests.support.installation.cluster import install_cluster, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.installation.machines import Lab
from tests.support.installation.upgrades import derive_release, pack_release
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [
    pytest.mark.slow,
    pytest.mark.requires("root", "PostgreSQL", "sqlite3"),
    pytest.mark.timeout(3600),
]


class Site(NamedTuple):
    lab: Lab
    laptop: Laptop

    def copies(self) -> dict[str, dict[str, Any]]:
        volumes = json.loads(self.laptop.run("volumes list -o json"))["volumes"]
        return {v["copy"]["namespace"]: v["copy"] for v in volumes if "copy" in v}

    def switches(self) -> list[dict[str, Any]]:
        listed = json.loads(self.laptop.run("status operations list -o json"))["operations"]
        return [found for found in listed if found["kind"] in ("failover", "switchover")]

    def machine_of_bank(self) -> Machine:
        return next(m for m in self.lab.machines if m.name == self.copies()["bank"]["node"])

    def wait_for_copies(self) -> None:
        def are_current() -> bool:
            with suppress(AssertionError):  # A server is starting.
                return [copy["state"] for copy in self.copies().values()] == ["Current"] * 2
            return False

        wait_until(are_current, "both copies are current", 300)

    def wait_for_marks(self, mark: str) -> None:
        found = []

        def have_started() -> bool:
            with suppress(AssertionError):
                found.append(read_marks(self.laptop))
            return bool(found)

        wait_until(have_started, "both databases respond", 300)
        assert found == [{mark}], str(self.switches())


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, release: Release) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("lab")
    with Lab(directory, has_boot_ids=True) as lab, printing_logs_on_failure(lab):
        lab.cpu_weight = 4  # Starved servers would lose their leadership.
        machines = install_cluster(lab, release.share(lab))
        site = Site(lab, Laptop(lab, release.command))
        site.laptop.log_in_as_administrator(machines[0])
        deploy_both(site.laptop, "", "{x-decube: {replicated: true}}")
        site.wait_for_copies()
        yield site


@pytest.fixture(autouse=True)
def _logs(site: Site, request: pytest.FixtureRequest) -> Iterator[None]:
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        print_logs(site.lab)


def test_a_power_cut_fails_over_to_sound_databases(site: Site) -> None:
    write_mark(site.laptop, "before the cut")
    marked_s, machine = time.monotonic(), site.machine_of_bank()

    def have_the_mark() -> bool:
        since_s = time.monotonic() - marked_s
        ages_s = [copy["age_s"] for copy in site.copies().values()]
        return len(ages_s) == 2 and all(age_s is not None and age_s < since_s for age_s in ages_s)

    wait_until(have_the_mark, "the copies have the mark", 120)
    print(site.laptop.run("volumes list"))  # noqa: T201 - with the next one, it explains a failure
    machine.die()
    cut_s = time.monotonic()
    site.wait_for_marks("before the cut")
    print(f"back after {time.monotonic() - cut_s:.0f} s", site.switches())  # noqa: T201
    wait_for_transfers(site.laptop)
    assert "were lost" in site.laptop.run("apps status bank -n bank")

    machine.boot()
    site.wait_for_copies()
    assert site.copies()["bank"]["copy_node"] == machine.name
    wait_until(lambda: "bank/data" in site.laptop.run("volumes list --deleted"), "it is kept", 120)


def test_a_shutdown_switches_over(site: Site) -> None:
    before, machine = site.switches(), site.machine_of_bank()
    machine.run(f"{START_LOGIND}; systemctl restart decube-agent")
    wait_for(machine, "systemd-inhibit --list", "DeCube")
    site.wait_for_copies()
    wait_for(machine, "decube exec -n bank deploy/db -- true")
    write_mark(site.laptop, "before the shutdown")
    machine.power_off()
    site.wait_for_marks("before the shutdown")
    assert {found["kind"] for found in site.switches() if found not in before} == {"switchover"}
    machine.boot()
    site.wait_for_copies()


def test_a_reboot_of_all_machines_switches_over(site: Site) -> None:
    machines, before = site.lab.machines, site.switches()
    wait_until_healthy(machines)
    for machine in machines:
        machine.run("decube upgrade --trust-key none")
        machine.assert_reboots_only_itself("decube-updater")
    write_mark(site.laptop, "before the reboot")
    # In the background: a shutdown would stop `nsenter`, and then wait for it.
    machines[0].run("setsid --fork decube nodes reboot --all --yes > /root/log 2>&1 < /dev/null")
    for _ in machines:
        wait_until(lambda: any(m.has_shut_down for m in machines), "a machine reboots", 900)
        machine = next(machine for machine in machines if machine.has_shut_down)
        machine.cut_power()
        machine.boot()
    site.wait_for_marks("before the reboot")
    assert {found["kind"] for found in site.switches() if found not in before} == {"switchover"}
    site.wait_for_copies()
    wait_for_transfers(site.laptop)


def test_an_upgrade_of_all_machines_loses_nothing(site: Site, release: Release) -> None:
    machines, before = site.lab.machines, site.switches()
    wait_until_healthy(machines)
    machines[0].run("decube upgrade --create-key /root/admin.key")
    public_key = machines[0].run("cat /root/admin.key.pub")
    for machine in machines:
        machine.path("/root/trusted.pub").write_text(public_key)
        machine.run("decube upgrade --trust-key /root/trusted.pub")
    archive = pack_release(derive_release(release, site.lab.media, 1))
    write_mark(site.laptop, "before the upgrade")
    machines[0].run(f"decube upgrade {archive} --all --sign-key /root/admin.key", timeout_s=1200)
    site.wait_for_marks("before the upgrade")
    assert "failover" not in {found["kind"] for found in site.switches() if found not in before}
    site.wait_for_copies()
    wait_for_transfers(site.laptop)
