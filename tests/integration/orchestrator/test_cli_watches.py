"""Commands that watch or wait, while their server restarts."""

from __future__ import annotations

import json
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.users import logged_in

from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import Compacted, Denied

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.cli import InnerCli
    from tests.support.orchestrator.server import Orchestrator


NAMESPACE = "apiVersion: v1\nkind: Namespace\nmetadata: {name: %s}"


def apply_map(cli: InnerCli, name: str, value: str = "one", metadata: str = "") -> None:
    text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, %s}, data: {a: %s}}"
    done = cli("apply", "-f", "-", typed="---\n" + text % (name, metadata, value))
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_watches_continue_after_a_restart(server: Orchestrator, cli: InnerCli, end: str) -> None:
    """They ended with `cannot reach`."""
    apply_map(cli, f"{end}-first")
    apply_map(cli, end, metadata=f"labels: {{test: {end}}}")
    user = logged_in(server, "view", user=end)
    awaited = (f"cm/{end}-first", f"cm/{end}", "--for", "jsonpath={.data.a}=one", "--timeout=50s")
    with ExitStack() as stack:
        watches = [
            stack.enter_context(who.start("get", *selection, "-w", "-o", "json"))
            for who in (cli, user)
            for selection in (("cm", "-l", f"test={end}"), (f"cm/{end}",))
        ]

        def expect(event_type: str, value: str) -> None:
            for watch in watches:
                event = json.loads(watch.stdout.readline() or watch.stderr.read())
                assert (event["type"], event["object"]["data"]["a"]) == (event_type, value)

        expect("ADDED", "one")
        apply_map(cli, end, "two", f"labels: {{test: {end}}}")
        expect("MODIFIED", "two")
        waiting = stack.enter_context(cli.start("wait", *awaited))
        assert waiting.stdout.readline().startswith(f"configmap/{end}-first")
        getattr(server, end)()
        for process in (*watches, waiting):
            assert process.stderr.readline().endswith("; trying again\n")
        server.ensure_started()
        apply_map(cli, end, "one", f"labels: {{test: {end}}}")
        expect("MODIFIED", "one")
        assert waiting.wait(30) == 0
        assert cli("delete", f"cm/{end}").returncode == 0
        expect("DELETED", "one")


@pytest.mark.parametrize("output", ["table", "json"])
@pytest.mark.role("cluster-admin")
def test_a_watch_without_history_prints_the_differences(
    cli: InnerCli, monkeypatch: pytest.MonkeyPatch, output: str
) -> None:
    """It ended after a 410, and its rows were narrower than the header."""
    assert cli("apply", "-f", "-", typed=NAMESPACE % output).returncode == 0
    for name in "abc":
        apply_map(cli, name, metadata=f"namespace: {output}, labels: {{l: v}}")
    attempts = []

    async def expire(*_: object) -> AsyncIterator[object]:
        attempts.append(True)
        if len(attempts) > 1:
            raise Denied("the test is over")
        apply_map(cli, "b", "two", f"namespace: {output}, labels: {{l: v}}")
        assert cli("delete", "cm/c", "-n", output).returncode == 0
        apply_map(cli, "c", metadata=f"namespace: {output}, labels: {{l: v}}")
        raise Compacted("too old", compact_revision=0)
        yield

    monkeypatch.setattr(KubernetesClient, "watch", expire)
    lines = cli("get", "cm", "-l", "l", "-n", output, "-w", "-o", output).stdout.splitlines()
    if output == "table":
        assert [line[:11] for line in lines[4:]] == [f"{name}     1    " for name in "cbc"]
        assert lines[0].startswith("NAME  DATA  ")
        assert [line.endswith("(deleted)") for line in lines[4:]] == [True, False, False]
    else:
        events = [(e["type"], e["object"]["metadata"]["name"]) for e in map(json.loads, lines[3:])]
        assert events == [("DELETED", "c"), ("MODIFIED", "b"), ("ADDED", "c")]


@pytest.mark.parametrize(
    ("awaited", "seen"),
    [
        ("cm/seen --for jsonpath={.data.a}=two", ".data.a is one"),
        ("cm/seen --for jsonpath={.data.b}", ".data.b is not set"),
        ("secret/seen --for jsonpath={.data.a}=two", ".data.a differs"),
        ("cm/unseen --for condition=Ready", "it does not exist"),
        ("cm/seen --for condition=Ready", "it has no conditions"),
        ("apiservice/v1.apps --for condition=Ready", "it has Available=True (Local)"),
        ("secret/seen --for delete", "it is not being deleted"),
        ("cm/seen --for delete", "it waits for the finalizers example.com/a"),
    ],
)
@pytest.mark.role("cluster-admin")
def test_a_timeout_says_what_was_seen(cli: InnerCli, awaited: str, seen: str) -> None:
    """It only named the awaited state."""
    text = "---\n{apiVersion: v1, kind: Secret, metadata: {name: seen}, stringData: {a: b}}"
    cli("apply", "-f", "-", typed=text)
    apply_map(cli, "seen", metadata="finalizers: [example.com/a]")
    cli("delete", "cm/seen", "--no-wait")
    done = cli("wait", *awaited.split(), "--timeout", "500ms")
    assert (done.returncode, done.stderr.splitlines()[0].partition(" s: ")[2]) == (7, seen)


def test_a_timeout_during_an_outage_names_it(server: Orchestrator, cli: InnerCli) -> None:
    """It gave the old state as the current one, and suggested a command that needs the server."""
    apply_map(cli, "met")
    apply_map(cli, "unmet", "two")
    awaited = ("cm/met", "cm/unmet", "--for", "jsonpath={.data.a}=one", "--timeout=15s")
    with cli.start("wait", *awaited) as waiting:
        assert waiting.stdout.readline().startswith("configmap/met")
        server.kill()
        errors = waiting.stderr.read()
    server.ensure_started()
    assert "that was before the server became unavailable" in errors


def test_an_empty_awaited_value_is_rejected(cli: InnerCli) -> None:
    """With an unset variable, any value ended the wait."""
    done = cli("wait", "namespace/default", "--for", "jsonpath={.status.phase}=")
    assert (done.returncode, "has an empty value" in done.stderr) == (2, True)
