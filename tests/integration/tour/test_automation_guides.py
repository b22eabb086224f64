"""The guides to jobs, schedules, notifications, executors and leases work as they are written."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.manual.terminals import Terminal

pytestmark = pytest.mark.slow
AS_ROOT = {"decube executor start": "decube executor start --user nobody"}


def publish(terminal: Terminal, name: str, script: str, *parameters: str, **fields: object) -> None:
    variables = {
        "args": [{"name": name} for name in parameters],
        "secrets": fields.pop("secrets", []),
    }
    job = {"name": name, "command": ["sh", "-c", script], "env_vars": variables, **fields}
    terminal.run(f"decube apply -f - <<'END'\n{json.dumps(job)}\nEND")


def test_jobs(tmp_path: Path) -> None:
    with Guide("jobs.md", tmp_path) as guide:
        server = guide.start_server()
        guide.placeholders |= AS_ROOT
        guide.run("decube executor start", server.terminal)
        publisher = guide.add_laptop(server, "admin")
        (publisher.home / "greet.yaml").write_text(guide.text("# greet.yaml"))
        guide.run("decube jobs create -f greet.yaml", publisher.terminal)

        script = 'echo "deploying $version"; [ "$version" != 1.2 ] || sleep 999'
        publish(publisher.terminal, "deploy", script, "version", secrets=[{"name": "API_KEY"}])
        publisher.terminal.run("echo key > key.txt")
        guide.run("decube jobs secrets set", publisher.terminal, typed={": ": "key"})

        terminal = guide.add_laptop(server, "edit").terminal
        terminal.run("echo 'version: 1.3' > values.yaml")
        start, *others, retry = guide.commands("decube jobs run deploy")
        run_id = terminal.run(f"{start} 2>/dev/null")
        for command in others:
            terminal.run(command.replace(" ID", f" {run_id}"))
        terminal.wait_for(f"decube jobs status {run_id}", "CANCELLED")
        terminal.run(retry.replace(" ID", f" {run_id}"))
        guide.placeholders["ID"] = terminal.run("decube jobs run deploy version=2 2>/dev/null")
        reader = guide.add_laptop(server, "view").terminal
        assert "deploying 2" in guide.run("decube jobs logs", reader)

        guide.run("decube access tokens create --executor", server.terminal)
        guide.run("decube access tokens create bob", server.terminal)

        owner = guide.add_machine(reason="the local token works only without access control")
        owner.terminal.run("decube up --data-dir .decube")
        publish(owner.terminal, "deploy", "true")
        assert '"name":"deploy"' in guide.run("curl -H", owner.terminal)


def test_job_files(tmp_path: Path) -> None:
    with Guide("job-files.md", tmp_path) as guide:
        server = guide.start_server()
        start = server.terminal.run("decube access tokens create --executor one 2>/dev/null")
        server.terminal.run(f"{start} --user nobody")
        terminal = guide.add_laptop(server, "admin").terminal
        printed = guide.run("cat > count.yaml", terminal)
        assert "LINES=2" in printed
        assert printed.endswith("apple\npear")


def test_executors(tmp_path: Path) -> None:
    with Guide("executors.md", tmp_path) as guide:
        server, other = (guide.add_machine(reason="it sets up machines") for _ in range(2))
        server.terminal.run("decube up --rest-address 0.0.0.0:8080")
        server.terminal.run("decube access init --user ada --yes")
        guide.placeholders |= {**AS_ROOT, "HOST": "10.0.0.1"}
        local, create_token, remote, listing = guide.commands("decube executor start")
        server.terminal.run(local)
        server.terminal.run(f"{create_token} | sed 's/.* --token //' > {other.home}/token.txt")
        other.terminal.run(remote)
        server.terminal.wait_for(listing, "zone=a")


def test_schedules(tmp_path: Path) -> None:
    with Guide("schedules.md", tmp_path) as guide:
        server = guide.start_server()
        publish(server.terminal, "backup", "true", "to")
        publish(server.terminal, "migrate", "true")
        terminal = guide.add_laptop(server, "edit").terminal
        guide.run("decube jobs schedule create", terminal)
        assert "backup" in terminal.run("decube jobs runs")


def test_triggers(tmp_path: Path) -> None:
    with Guide("triggers.md", tmp_path) as guide:
        server = guide.start_server()
        publish(server.terminal, "deploy", "true", "version")
        terminal = guide.add_laptop(server, "edit").terminal
        guide.placeholders["http://127.0.0.1:8080"] = (
            "--cacert ~/.config/decube/authorities/* https://10.0.0.1:8080"
        )
        assert "secret: whsec_" in guide.run("decube jobs triggers create on-push", terminal)
        assert '"result":"started"' in guide.run("openssl rand", terminal)
        guide.run("decube jobs triggers list", terminal)
        assert '"1.10"' in terminal.run("decube jobs runs -o json")


def test_notifications(tmp_path: Path) -> None:
    with Guide("notifications.md", tmp_path) as guide:
        machine = guide.add_machine(reason="it changes the settings of the server")
        (machine.home / "config.yaml").write_text(guide.text("notifications:"))
        job = "name: a\ncommand: ['true']\nenv_vars: {secrets: [{name: SLACK_URL}]}\n"
        (machine.home / "job.yaml").write_text(job + guide.text("notify:"))
        machine.terminal.run("export DECUBE_NOTIFICATIONS_MAIL_PASSWORD=secret")
        machine.terminal.run("decube up --config config.yaml")
        assert machine.terminal.run("decube apply -f job.yaml") == "job/a created"


def test_leases(tmp_path: Path) -> None:
    with Guide("leases.md", tmp_path) as guide:
        machine = guide.add_machine("etcdctl", reason="curl and etcdctl call localhost anonymously")
        terminal = machine.terminal
        terminal.run("decube up")
        (fenced_write,) = guide.commands("printf")
        for name, script in (("backup.sh", "echo saved"), ("worker.sh", fenced_write)):
            (machine.home / name).write_text(f"#!/bin/sh\n{script}\n")
            (machine.home / name).chmod(0o755)
        assert guide.run("decube leases run", terminal).split() == ["saved", "SUCCESS"]
        assert guide.run("ID=$(curl", terminal).endswith('{"deleted":true}')
