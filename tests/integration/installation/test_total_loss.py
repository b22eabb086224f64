"""All machines are destroyed. One command on a new one brings back the site and both databases."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
import time
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.s3 import BUCKET, s3_server
from tests.support.installation.bank import (
    HOST,
    deploy_both,
    fetch_site,
    read_marks,
    wait_for_transfers,
    write_mark,
)
from tests.support.installation.cluster import install_cluster, join, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.installation.machines import Lab
from tests.support.network.pebble import DIRECTORY, running_pebble
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server
    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release
    from tests.support.network.pebble import Pebble

pytestmark = [
    pytest.mark.slow,
    pytest.mark.requires(
        "root", "PostgreSQL", "sqlite3", "pebble", "pebble-challtestsrv", "traefik"
    ),
    pytest.mark.timeout(3600),
]
LOCATION = f"s3://{BUCKET}/prod"
OTHER_HOST = "other.example"
OTHER_INGRESS = f"""
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: other, namespace: bank, annotations: {{decube.io/certificate: acme}}}}
spec:
  tls: [{{hosts: [{OTHER_HOST}], secretName: other}}]
  rules:
  - host: {OTHER_HOST}
    http:
      paths:
      - {{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 8000}}}}}}}}
"""


def prepare(machine: Machine, *site: Machine) -> None:
    """Stand in for the public registry and for DNS."""
    records = "".join(f"{node.address} {HOST} {OTHER_HOST}\n" for node in site)
    images = "mkdir -p /etc/decube/images; cp /media/traefik.tar /etc/decube/images/"
    machine.run(f"cat >> /etc/hosts; {images}", records)


def scheduled_backups(laptop: Laptop) -> dict[str, str]:
    """Return by namespace the last complete backup that a schedule has put into the bucket."""
    backups = json.loads(laptop.run("backups list -A -o json"))["backups"]
    return {
        backup["namespace"]: backup["id"]
        for backup in reversed(backups)
        if backup["schedule"] and (backup["phase"], backup["location"]) == ("Succeeded", LOCATION)
    }


def read_schedules(laptop: Laptop) -> list[str]:
    """Return when each was set, by which a restored one differs from a new default."""
    return re.findall(r'"set_at": "(.*?)"', laptop.run("backups schedule -A -o json"))


def has_snapshot(bucket: S3Server) -> bool:
    return any(
        key.startswith("prod/snapshots/") and "manifest" in key for key in bucket.object_keys()
    )


def check_settings(laptop: Laptop, backups: dict[str, str]) -> None:
    assert "ops" in laptop.run("alerts receivers list")
    assert set(backups.values()) <= set(laptop.run("backups list -A -o name").split())
    assert json.loads(laptop.run("backups create -n wallet -o json"))["location"] == LOCATION


def check_acme_account(server: Machine, pebble: Pebble) -> None:
    """Order another certificate, without `https enable` and without a new account."""
    pebble.add_host(OTHER_HOST, server.address)
    server.run("decube apply -f -", OTHER_INGRESS)
    wait_for(server, "decube get secret other -n bank")
    assert pebble.count("accounts in memory") == 1


def test_one_command_brings_everything_back(tmp_path: Path, release: Release) -> None:
    with (
        Lab(tmp_path) as lab,
        lab.switch.entered(),
        s3_server(lab.switch.address) as bucket,
        running_pebble(tmp_path / "pebble", needs_eab=False) as pebble,
    ):
        source, laptop = release.share(lab), Laptop(lab, release.command)
        write_traefik_archive(lab.media)
        old = install_cluster(lab, source)
        for machine in old:
            prepare(machine, *old)
        pebble.add_host(HOST, *(machine.address for machine in old))
        login = laptop.log_in_as_administrator(old[0])
        acme = f"--acme-directory {DIRECTORY} --acme-trust {pebble.trust}"
        deploy_both(laptop, f"--enable-ingress --agree-tos {acme}")
        laptop.run(f"alerts receivers add ops --webhook http://{lab.switch.address}:9/ --no-test")
        _, certificate = fetch_site(lab, old[1], pebble.root())
        write_mark(laptop, "before the loss")
        saved = wait_for_transfers(laptop)
        laptop.run(f"backups location set {LOCATION} --save-secret secret.key", bucket.environment)
        shutil.copy(laptop.home / "secret.key", lab.media)
        wait_until(lambda: {*scheduled_backups(laptop)} >= {*saved}, "the scheduled backups", 900)
        wait_until(lambda: has_snapshot(bucket), "a snapshot is in the bucket")
        backups, schedules = scheduled_backups(laptop), read_schedules(laptop)
        for machine in old:
            machine.cut_power()
            machine.erase_disk()

        new = lab.add()
        prepare(new, new)
        lab.switch.limit_rate(new.network, "20mbit")
        variables = shlex.join(f"{name}={value}" for name, value in bucket.environment.items())
        command = (
            f"{source}/bin/decube install --restore {LOCATION} --secret-file /media/secret.key"
        )
        began_s = time.monotonic()
        output = new.run(f"env {variables} {command} 2>&1", timeout_s=1800)
        sys.stderr.write(f"{output}\nthe command took {time.monotonic() - began_s:.0f} s\n")

        sys.stderr.write(new.attempt("decube status || true; decube doctor").stdout)
        page, restored_certificate = fetch_site(lab, new, pebble.root())
        assert page.startswith("0|")
        assert restored_certificate == certificate
        assert f"https://{HOST} responds." in output
        assert "Alerts reach nobody" not in output
        assert all(f"The data of {name} is from" in output for name in saved)
        laptop.run(login.replace(old[0].address, new.address))
        assert read_marks(laptop) == {"before the loss"}
        restored = wait_for_transfers(laptop)
        assert all(restored[name] >= count for name, count in saved.items())
        assert read_schedules(laptop) == schedules != []
        check_settings(laptop, backups)
        check_acme_account(new, pebble)
        assert "nothing to change" in new.run(f"env {variables} {command}")

        old[1].boot()  # blank, with the name and the address of a lost server
        join(old[1], source, new, role="node", token=new.run("decube nodes token create -o name"))
        wait_until_healthy([new])
