"""The guides to backups and the cluster secret work as they are written."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.manual.pages import ROOT

from decube.keyring.sources import read_secret_lines

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Machine, Terminal

pytestmark = pytest.mark.slow
BUCKET = (
    "export AWS_ENDPOINT_URL=http://10.0.0.1:9000 AWS_REGION=us-east-1 "
    "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test"
)
ETCD = "etcd --listen-client-urls http://{0}:2379 --advertise-client-urls http://{0}:2379"
GREETING = "decube kv get greeting"


def test_backup(tmp_path: Path) -> None:
    with Guide("snapshots.md", tmp_path, {"other": "10.0.0.2"}) as guide:
        tools = ("etcd 3.7", "etcdctl", "etcdutl")
        first = guide.add_machine(*tools, reason="it configures, stops and restores its server")
        second = guide.add_machine(reason="it restores into the data directory of a server")
        with Guide("backup.md", tmp_path) as entry:
            set_a_bucket(entry, first)
        restore_in_place(guide, first.terminal)

        second.terminal.run(
            "decube up --rest-address 10.0.0.2:8080 --set api.rest.allowed_hosts=other"
        )
        guide.run("decube snapshots download", first.terminal)
        guide.run("mkdir snapshots", first.terminal)
        first.terminal.stop("decube up")
        second.terminal.stop()

        second.terminal.run(f"{BUCKET}; rm -r /var/lib/decube")
        second.terminal.run(f"cp {first.home}/{{config.yaml,cluster-secret.key}} .")
        guide.run("decube snapshots restore --from s3://backups/prod --data-dir", second.terminal)
        assert "hello" in second.terminal.run(GREETING)
        second.terminal.stop()

        first.terminal.run(ETCD.format("10.0.0.1"))
        guide.run("decube snapshots restore --from s3://backups/prod --to-endpoint", first.terminal)
        move_from_and_to_etcd(guide, first.terminal)
        restore_to_a_point_in_time(guide, second.terminal)


def set_a_bucket(guide: Guide, machine: Machine) -> None:
    terminal = machine.terminal
    terminal.run("moto_server -H 10.0.0.1 -p 9000")
    terminal.run(f"{BUCKET}; curl -fs -X PUT $AWS_ENDPOINT_URL/backups")
    (machine.home / "config.yaml").write_text(guide.text("snapshot:\n  location"))
    terminal.run("decube up --config config.yaml --orchestrator")
    terminal.run("decube kv put greeting hello")
    guide.run("decube cluster-secret save", terminal)
    guide.run("decube backups location set", terminal)


def restore_in_place(guide: Guide, terminal: Terminal) -> None:
    guide.run("decube snapshots create", terminal)
    terminal.run("decube kv put greeting changed")
    (restore,) = guide.commands("decube snapshots restore before-upgrade")
    assert "This will replace all data" in terminal.run(restore, typed={"[y/N]": "y"})
    assert "hello" in terminal.run(GREETING)


def move_from_and_to_etcd(guide: Guide, terminal: Terminal) -> None:
    guide.placeholders |= {"ETCD": "10.0.0.1", "DECUBE": "127.0.0.1"}
    terminal.run("etcdctl --endpoints 10.0.0.1:2379 del --prefix /decube/; rm -r /var/lib/decube")
    guide.run("etcdctl --endpoints ETCD:2379", terminal)
    assert "hello" in terminal.run(GREETING)
    guide.run("etcdctl --endpoints DECUBE:2379", terminal)
    terminal.stop()
    terminal.run(f"{ETCD.format('127.0.0.1')} --data-dir /var/lib/etcd")
    assert "hello" in terminal.run("etcdctl get greeting")
    terminal.stop()
    terminal.run("rm -r /var/lib/decube")
    guide.run("etcdutl snapshot restore etcd.db", terminal)


def restore_to_a_point_in_time(guide: Guide, terminal: Terminal) -> None:
    terminal.run("decube up --data-dir OLD --set snapshot.location=/srv/backups")
    terminal.run("decube snapshots create")
    written = json.loads(terminal.run("decube kv put greeting hello -o json"))
    guide.placeholders["48123"] = str(written["revision"])
    guide.placeholders["2026-01-31T11:59:00Z"] = terminal.run("date -u +%FT%T.%6NZ")
    terminal.run("decube kv put greeting mistake")
    terminal.stop()
    for restore in guide.commands("decube snapshots restore --from /srv/backups"):
        terminal.run(f"rm -rf NEW; {restore}")
        terminal.run("decube up --data-dir NEW")
        assert "hello" in terminal.run(GREETING)
        terminal.stop()


def test_cluster_secret(tmp_path: Path) -> None:
    with Guide("cluster-secret.md", tmp_path) as guide:
        machine = guide.add_machine(reason="it works on the files of the server, and restarts it")
        terminal = machine.terminal
        terminal.run("export DECUBE_SNAPSHOT_LOCATION=/srv/backups")
        terminal.run("decube up --orchestrator")
        guide.run("decube cluster-secret save", terminal)
        before = read_secret_lines(machine.home / "cluster-secret.key").lines
        guide.run("decube cluster-secret rotate", terminal)
        assert read_secret_lines(machine.home / "cluster-secret.key").lines[1:] == before
        terminal.run("decube snapshots create")
        terminal.stop()

        terminal.run("rm /var/lib/decube/cluster-secret.key")
        rejected = terminal.attempt("timeout 60 decube up --orchestrator")
        assert rejected.code == 29
        found = re.search(r"--lost-secret (\w+)", rejected.output)
        assert found is not None, rejected.output
        guide.placeholders |= {"5f0c1d2e": found[1], "/mnt/backups": "/srv/backups"}
        guide.run("decube up --lost-secret", terminal)
        terminal.stop()

        terminal.run(f"tar -xf {ROOT}/tests/compatibility/released/a9347073/log.tar.xz")
        terminal.run("rm -r NEW /srv/backups/*; mv data/snapshots /srv/backups/")
        terminal.run("mv data/jobs.key data/kubernetes/secret.key .")
        guide.run("decube snapshots restore --from /srv/backups", terminal)
