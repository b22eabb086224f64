"""A member of a team backs up, restores and undeletes the volume of a real node in the web page."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.backups.test_volumes import Application
from tests.integration.web.test_team_views import (
    follow,
    press,
    signed_in,
    wait_for_success,
    with_role,
)
from tests.support.browser import accessibility_problems, browser
from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.teams import Teams
from tests.support.users import with_token
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.slow
def test_a_member_sees_the_backup_of_a_volume_and_gets_its_files_back(tmp_path: Path) -> None:
    """Claims were called healthy while the overview had `NoRecentBackup` for one."""
    with restic_on_path(tmp_path), cluster_of_one(tmp_path) as cluster, browser() as chromium:
        shop = Application(cluster, "shop").start()
        (shop.files() / "order").write_text("tea")
        cluster.kubectl("create", "namespace", "other")
        Application(cluster, "other").backups.run("create")  # From now on, backups are expected.
        member = with_role(Teams(cluster), "edit", "shop")
        with signed_in(chromium, member) as page:
            follow(page, "Claims")
            page.get_by_role("row", name="NoRecentBackup").wait_for()
            follow(page, "data")
            page.get_by_text("It has no backup").wait_for()
            follow(page, "never")
            press(page, "Back up shop now")
            wait_for_success(page, "Backup")
            listed = with_token(cluster, member.token)(
                "volumes", "list", "-n", "shop", "-o", "json"
            )
            assert json.loads(listed.stdout)["volumes"][0]["last_backup"]
            press(page, "Restore…")
            page.get_by_label("What to restore").select_option("data")
            page.get_by_label("Into the claim").fill("old")
            press(page, "Restore")
            wait_for_success(page, "Restore")
            assert (shop.files("old") / "order").read_text() == "tea"

            # The dialog named only the first error, and so not the volumes that are lacking.
            shop.annotate(before="exit 3")
            follow(page, "Backups")
            press(page, "Back up shop now", "Restore…")
            page.get_by_role("dialog").get_by_text("Volume data: the hook").wait_for()
            page.get_by_label("Accept that").check()
            press(page, "Restore")
            page.get_by_text("The backup lacks: volume data").wait_for()

            shop.kubectl("delete", "pvc/old")
            follow(page, "Deleted volumes")
            page.get_by_role("row", name="old").get_by_text("in 6d").wait_for()
            press(page, "Undelete…")
            page.get_by_text("The claim old in shop gets it").wait_for()
            (shop.files() / "order").write_text("lost")
            page.get_by_label("Replace the volume").check()
            page.get_by_label("Into the claim").fill("data")
            page.get_by_text("the present volume of the claim, and its pods db").wait_for()
            assert accessibility_problems(page) == []
            press(page, "Undelete")
            page.get_by_role("row", name="data").get_by_role("link", name="ago").wait_for()
            order = shop.files() / "order"
            wait_until(lambda: order.exists() and order.read_text() == "tea", "the file is back")

            follow(page, "Deleted volumes")
            press(page, "Erase…", "Erase")
            page.get_by_text("There are no deleted volumes").wait_for()
