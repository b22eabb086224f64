"""The units of an installation have valid commands, and the server's keeps its sandbox."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from tests.support.processes.systemd_unit import unit_settings
from tests.support.tools import ROOT

from decube.cli.command_list import app
from decube.installation import units
from decube.installation.layout import Installation, Layout

INSTALLATION = Installation(
    name="m1",
    host="10.0.0.1",
    roles=("server", "node", "executor"),
    node_ip="10.0.0.1",
    rest_urls=("https://10.0.0.1:8080", "https://10.0.0.2:8080"),
)


def parse(text: str, directory: Path) -> dict[str, list[str]]:
    (directory / "unit").write_text(text)
    return unit_settings(directory / "unit")


@pytest.mark.parametrize("role", ["server", "agent", "executor"])
def test_a_unit_runs_a_valid_command_of_the_current_release(role: str, tmp_path: Path) -> None:
    text = getattr(units, f"render_{role}_unit")(Layout(), INSTALLATION)
    program, *arguments = shlex.split(parse(text, tmp_path)["ExecStart"][0])
    assert program == "/opt/decube/current/bin/decube"
    app.parse_args(arguments, exit_on_error=False, print_error=False)
    assert units.is_written_by_decube(tmp_path / "unit")


@pytest.mark.parametrize("role", ["agent", "executor"])
def test_a_standby_and_jobs_outlive_a_restart_of_their_unit(role: str, tmp_path: Path) -> None:
    text = getattr(units, f"render_{role}_unit")(Layout(), INSTALLATION)
    assert parse(text, tmp_path).get("KillMode") == ["process"]


def test_the_server_has_the_sandbox_of_the_unit_in_deploy(tmp_path: Path) -> None:
    by_hand = ROOT / "deploy/systemd/decube.service"
    text = units.render_server_unit(Layout(), INSTALLATION, [Path("/srv/100% safe")])
    installed = parse(text, tmp_path)
    changed = {
        key for key, values in unit_settings(by_hand).items() if installed.get(key) != values
    }
    own = {"Description", "ExecStart", "StateDirectory", "StateDirectoryMode"}
    assert changed == {*own, "RestrictSUIDSGID"}  # A directory outside may be shared by a group.
    assert installed["ReadWritePaths"] == [
        "/var/lib/decube",
        '"/srv/100%% safe"',
        "-/mnt -/media -/srv -/var/backups",
    ]
    assert installed["InaccessiblePaths"] == ["-/var/lib/decube/agent"]
    assert not units.is_written_by_decube(by_hand)


def test_each_unit_waits_for_the_disk_of_its_data(tmp_path: Path) -> None:
    """With `nofail` in fstab, the server failed its assertion at boot, and never started."""
    layout, disk = Layout(tmp_path), tmp_path / "disk"
    layout.server_data.parent.mkdir(parents=True)
    layout.server_data.symlink_to(disk)
    for text, directory in (
        (units.render_server_unit(layout, INSTALLATION), disk),
        (units.render_agent_unit(layout, INSTALLATION), disk / "agent/storage"),
        (units.render_executor_unit(layout, INSTALLATION), layout.executor_data),
        (
            units.render_containerd_unit(layout, Path("containerd")),
            Path("/var/lib/decube-containerd"),
        ),
    ):
        settings = parse(text.partition("[Service]")[0], tmp_path)
        assert str(directory.resolve()) in settings["RequiresMountsFor"][0].split()
