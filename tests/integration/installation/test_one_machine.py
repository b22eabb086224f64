"""`decube install` and `decube uninstall` on a blank machine with systemd."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    IMAGE,
    import_image,
    install,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.nodes.images import Image

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

UNITS = "decube decube-agent decube-executor decube-containerd"
FILES = "find /etc /opt /usr/local /var/lib -xdev -not -path '/var/lib/systemd*' | sort"
PIDS = f"systemctl show --value --property=MainPID {UNITS}"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def test_an_installation_from_its_first_command_to_its_purge(lab: Lab, release: Release) -> None:
    source, machine = release.share(lab), lab.add()
    banner = machine.run(f"umask 077; {source}/bin/decube install")
    assert f"https://{machine.address}:8080" in banner
    assert f"decube join {machine.address}:6443 --token " in banner
    assert "decube cluster-secret save" in banner
    secret = banner.partition("--token ")[2].split(".")[1]
    assert machine.attempt(f"grep -r -e {secret} /etc").returncode == 1

    machine.run("decube status; decube get pods; decube login --web; decube cluster-secret show")
    assert machine.attempt("runuser -u nobody -- decube get pods").returncode != 0
    import_image(lab, machine)
    workloads.apply(machine, workloads.DATABASE)
    assert workloads.fetch_service(machine, "db").count("started") == 1
    workloads.publish_job(machine)
    assert workloads.JOB_OUTPUT in machine.run("decube jobs run report --wait")

    pids = machine.run(PIDS)
    assert install(machine, source)["changed"] is False
    assert machine.run(PIDS) == pids
    machine.run("echo 'snapshot: {location: /srv/backups}' >> /etc/decube/config.yaml")
    machine.run('decube install; decube snapshots create; test -n "$(ls /srv/backups)"')
    assert machine.run(PIDS).split()[1:] == pids.split()[1:]

    machine.cut_power()
    machine.boot()
    wait_until_healthy([machine])
    assert workloads.fetch_service(machine, "db").count("started") == 2

    assert "/var/lib/decube" in machine.run("decube uninstall -o yaml")
    assert machine.run("ls /opt /usr/local/bin /etc/systemd/system | grep -c decube || :") == "0\n"
    assert machine.attempt("grep -E 'httpd|contai[n]er|pause' /proc/[0-9]*/comm").stdout == ""
    assert machine.run(f"{source}/libexec/nft list ruleset") == ""
    assert "decube" not in machine.run(f"{source}/libexec/ip link")
    install(machine, source)
    assert workloads.fetch_service(machine, "db").count("started") == 3
    assert machine.run("find /var/lib/decube/agent -user decube") == ""

    assert "--yes is required" in machine.attempt("decube uninstall --purge").stderr
    machine.run("decube health; decube uninstall --purge --yes")
    assert machine.run(f"{FILES} | grep decube") == "/var/lib/decube-containerd\n"  # a disk
    assert machine.run("ls -A /var/lib/decube-containerd") == ""
    assert machine.run("ls /srv/backups") != ""


def test_a_machine_outlasts_its_agent_its_name_and_its_address(lab: Lab, release: Release) -> None:
    source, machine = release.share(lab), lab.add()
    install(machine, source)
    import_image(lab, machine)
    workloads.apply(machine, workloads.DATABASE)
    workloads.fetch_service(machine, "db")
    machine.run("echo nameserver 10.96.0.10 > /etc/resolv.conf")
    resolve = "getent ahostsv4 db.default.svc.cluster.local."
    machine.run(f"systemctl stop decube-agent; {resolve}; systemctl start decube-agent; {resolve}")

    new = machine.address + "1"
    ip = f"{source}/libexec/ip address"
    machine.run(f"hostname renamed; {ip} flush dev eth0; {ip} add {new}/24 dev eth0")
    wait_for(machine, "decube get nodes -o json", f'"{new}"')
    machine.run(f"systemctl restart decube decube-agent; {resolve}")
    wait_for(machine, "decube nodes token create", f"{new}:6443")
    wait_until_healthy([machine])
    (node,) = json.loads(machine.run("decube get nodes -o json"))["items"]
    assert [entry["address"] for entry in node["status"]["addresses"]] == [new, machine.name]
    assert workloads.fetch_service(machine, "db").count("started") == 1

    machine.run("decube uninstall")
    assert machine.attempt("grep -l 'services[.]standby' /proc/[0-9]*/cmdline").stdout == ""


def test_the_executor_serves_a_team_and_gets_a_token_after_it(lab: Lab, release: Release) -> None:
    """The server limited the executor's failures, which `install` did not take for a rejection."""
    source, machine = release.share(lab), lab.add()
    install(machine, source)
    machine.run("decube teams apply shop")
    machine.run("decube jobs create -n shop -f -", "{name: who, command: [id, -un]}")
    created = machine.run("decube access tokens create --executor m1 --namespace shop -o json")
    machine.run("cat >/var/lib/decube-executor/token", json.loads(created)["token"])
    machine.run("systemctl restart decube-executor")
    assert machine.run("decube jobs run shop/who --wait") == "job-shop\n"

    machine.run("decube delete namespace shop")
    wait_for(machine, "journalctl --unit decube-executor", "too many failures")
    assert install(machine, source)["changed"] is True
    wait_for(machine, "decube executor list", "GLOBAL")


def test_checks_and_dry_runs_change_nothing(lab: Lab, release: Release) -> None:
    source, machine = release.share(lab), lab.add()
    command = f"{source}/bin/decube install"
    files = machine.run(FILES)
    assert "would start decube-agent.service" in machine.run(f"{command} --dry-run")
    for script, code, message in (
        (f"runuser -u nobody -- {command}", 11, "needs root"),
        (f"{command} --name Web_1", 2, "cannot be the name"),
        (f"{command} --host 10.0.0.1:80", 2, "without a port"),
        (f"{command} --set snapshot.intervall=1h", 2, "did you mean"),
        (f"{command} --set snapshot.location=/root/backups", 5, "cannot write to /root/backups"),
        (f"{command} --set orchestrator.pod_network=172.30.0.0/16", 5, "overlaps the pod network"),
        (f"{command} --restore /media/nothing", 2, "/media/nothing"),
        (f"{source}/bin/decube join {machine.address} --token a.b.{'0' * 64}", 7, "6443"),
    ):
        done = machine.attempt(script)
        assert (done.returncode, message in done.stderr) == (code, True), done.stderr
    assert machine.run(FILES) == files

    machine.run("echo '[Service]' > /etc/systemd/system/decube.service")
    machine.run("systemd-run systemd-socket-activate --listen 8080 true")
    wait_for(machine, "grep -i :1F90 /proc/net/tcp*")
    errors = machine.attempt(command).stderr
    assert "decube.service was written by hand" in errors
    assert "port 8080" in errors
    assert machine.attempt(f"{source}/bin/decube uninstall").returncode == 5


def test_a_repeated_command_completes_an_interrupted_one(lab: Lab, release: Release) -> None:
    source, machine = release.share(lab), lab.add()
    for file in ("/opt/decube/releases/*.partial", "/var/lib/decube/etcd"):
        machine.run(f"systemd-run {source}/bin/decube install")
        machine.run(f"until ls -d {file} 2>/dev/null; do sleep 0.02; done")
        machine.cut_power()
        machine.boot()
    assert install(machine, source)["changed"] is True
    wait_until_healthy([machine])


def test_a_lost_machine_is_restored_from_a_snapshot(lab: Lab, release: Release) -> None:
    source, machine = release.share(lab), lab.add()
    install(machine, source)
    workloads.apply(machine, workloads.WEB)
    workloads.publish_job(machine)
    (lab.media / "secret.key").write_text(machine.run("decube cluster-secret show"))
    snapshot = json.loads(machine.run("decube snapshots create -o json"))
    machine.run(f"decube snapshots download {snapshot['id']} /tmp/backup.tar")
    (lab.media / "backup.tar").write_bytes(machine.path("/tmp/backup.tar").read_bytes())  # noqa: S108
    machine.cut_power()
    machine.erase_disk()
    machine.boot()

    machine.run("mkdir -p /srv/snapshots; tar -C /srv/snapshots -xf /media/backup.tar")
    assert machine.attempt(f"{source}/bin/decube install --restore /srv/snapshots").returncode == 11
    machine.run("test ! -e /var/lib/decube -a ! -e /opt/decube")
    machine.run("mkdir -p /var/lib/decube/restored.partial")
    assert "was interrupted" in machine.attempt(f"{source}/bin/decube install").stderr
    (lab.media / "shell.tar").write_bytes(Image().archive(IMAGE))  # instead of a registry
    machine.run("mkdir -p /etc/decube/images; cp /media/shell.tar /etc/decube/images")
    options = "--restore /srv/snapshots --secret-file /media/secret.key"
    install(machine, source, options)
    assert install(machine, source, options)["changed"] is False
    assert "web-" in workloads.fetch_service(machine, "web")
    assert workloads.JOB_OUTPUT in machine.run("decube jobs run report --wait")


def test_a_virtual_environment_uses_the_programs_of_the_machine(lab: Lab, release: Release) -> None:
    """The release's Python stands in for the environment, and its containerd for Debian's.

    With containerd 2.4, the agent did not fall back to its own image of sandboxes.
    """
    source, machine = release.share(lab), lab.add()
    venv = "/opt/decube/venv"
    machine.run(f"""
        mkdir /opt/decube; cp -a {source}/python {venv}
        sed -i "1i #!$(echo {venv}/bin/python3.??)" {venv}/bin/decube; chmod +x {venv}/bin/decube
    """)
    assert "no container runtime" in machine.attempt(f"{venv}/bin/decube install").stderr
    machine.run(f"""
        for name in ip nft conntrack ctr; do
            printf '#!/bin/sh\\nexec {source}/libexec/%s "$@"\\n' $name > /usr/local/bin/$name
            chmod +x /usr/local/bin/$name
        done
        ln -s {venv}/bin/decube /usr/local/bin
        mkdir /opt/cni; ln -s {source}/libexec/cni /opt/cni/bin
        printf 'version = 3\\n[plugins."io.containerd.cri.v1.runtime"]\\n' > /etc/containerd.toml
        echo 'restrict_oom_score_adj = true' >> /etc/containerd.toml
        echo '[plugins."io.containerd.cri.v1.images".pinned_images]' >> /etc/containerd.toml
        echo 'sandbox = "localhost/absent/pause:1"' >> /etc/containerd.toml
        systemd-run --unit containerd -p Type=notify -p KillMode=process -p Delegate=yes \\
            {source}/libexec/containerd --config /etc/containerd.toml
    """)
    assert "without etcd" in install(machine, venv)["warnings"][0]
    machine.run(
        "test ! -e /opt/decube/current -a ! -e /etc/systemd/system/decube-containerd.service"
    )
    import_image(lab, machine)
    workloads.apply(machine, workloads.DATABASE)
    assert "started" in workloads.fetch_service(machine, "db")
    assert f"installed with {venv}" in machine.attempt(f"{source}/bin/decube install").stderr

    machine.run("decube uninstall --purge --yes")
    machine.run(
        "decube version; systemctl is-active containerd; test -d /var/lib/containerd/tmpmounts"
    )
