"""Backups, certificates, images and applications, for the members of a team."""

from __future__ import annotations

import json
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from playwright.sync_api import expect
from tests.support.browser import accessibility_problems, browser, visit
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.image_archives import Images, write_docker_archive
from tests.support.orchestrator.operations import leave_deployment
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Member, Teams, rule, workload_spec
from tests.support.users import with_token
from tests.support.waiting import wait_until

from decube.kube import kinds
from decube.kube.volume_kinds import ENFORCED_LIMIT

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from playwright.sync_api import Browser, Page, Route

OF_BLOG = {"decube.io/application": "blog"}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    with restic_on_path(directory), Orchestrator(directory) as server:
        server.ensure_started()
        yield Teams(server)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


def with_role(teams: Teams, role: str, namespace: str) -> Member:
    user = f"{namespace}-{role}"
    teams.run("access", "grant", role, "--user", user, "--namespace", namespace)
    member = Member(teams.server, teams.run("access", "tokens", "create", user), namespace)
    wait_until(lambda: member.get(kinds.PODS)["kind"] != "Status", f"{user} has the role")
    return member


@contextmanager
def signed_in(chromium: Browser, member: Member) -> Iterator[Page]:
    """Fails if the server denies any request of the page."""
    with visit(chromium, member.server.rest_address) as page:
        page.get_by_role("link", name="Sign in").first.click()
        page.get_by_label("Its code, or your token").fill(member.token)
        press(page, "Sign in")
        page.get_by_role("button", name="Sign out").wait_for()
        yield page


def press(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("button", name=name, exact=True).click()


def follow(page: Page, *links: str) -> None:
    for name in links:
        page.get_by_role("link", name=name, exact=True).first.click()


def wait_for_success(page: Page, kind: str) -> None:
    page.get_by_role("heading", name=f"{kind} 2", level=1).wait_for()
    page.get_by_text("Succeeded", exact=True).wait_for()


def test_a_member_backs_up_and_restores_its_namespace(teams: Teams, chromium: Browser) -> None:
    teams.add("shop")
    member = with_role(teams, "edit", "shop")
    assert member.create(kinds.CONFIG_MAPS, "prices", data={"tea": "2"}).is_ok
    with signed_in(chromium, member) as page:
        follow(page, "Backups")
        press(page, "Back up shop now")
        wait_for_success(page, "Backup")
        assert member.patch(kinds.CONFIG_MAPS, "prices", {"data": {"tea": "0"}}).is_ok
        press(page, "Restore…")
        page.get_by_text("This only creates what is missing in shop").wait_for()
        expect(page.get_by_role("button", name="Delete…")).to_have_count(0)
        page.get_by_label("Into the namespace").fill("default")
        page.get_by_text("You may not restore into default").wait_for()
        expect(page.get_by_role("button", name="Restore", exact=True)).to_be_disabled()
        page.get_by_label("Into the namespace").fill("")
        page.get_by_label("Overwrite what exists").check()
        page.get_by_text("This overwrites all objects and volumes in shop").wait_for()
        assert accessibility_problems(page) == []
        press(page, "Overwrite")
        wait_for_success(page, "Restore")
        assert member.get(kinds.CONFIG_MAPS, "prices")["data"] == {"tea": "2"}


def test_a_viewer_sees_an_application_with_its_certificate(teams: Teams, chromium: Browser) -> None:
    """The expiry was only in an event, and `https status` needed the right to read Secrets."""
    owner = teams.add("press", "--host", "blog.example")
    viewer = with_role(teams, "view", "press")
    leave_deployment(owner, "blog", timedelta(minutes=1))
    metadata = {"labels": OF_BLOG, "annotations": {"decube.io/certificate": "cluster-ca"}}
    spec = {
        "rules": [rule("blog.example")],
        "tls": [{"hosts": ["blog.example"], "secretName": "tls"}],
    }
    assert owner.create(kinds.INGRESSES, "site", metadata=metadata, spec=spec).is_ok
    claim = {"metadata": {"labels": OF_BLOG}, "spec": CLAIM}
    assert owner.create(kinds.PERSISTENT_VOLUME_CLAIMS, "posts", **claim).is_ok
    wait_until(lambda: owner.get(kinds.SECRETS, "tls")["kind"] == "Secret", "it is issued")
    status = with_token(teams.server, viewer.token)("https", "status", "-o", "json")
    (certificate,) = json.loads(status.stdout)["certificates"]
    with signed_in(chromium, viewer) as page:
        expiry = page.locator(f'time[datetime="{certificate["expires"]}"]')
        follow(page, "Applications", "blog")
        page.get_by_role("row", name="posts never").wait_for()
        expiry.wait_for()
        address = page.get_by_role("link", name="https://blog.example")
        expect(address).to_have_attribute("href", "https://blog.example")
        assert accessibility_problems(page) == []
        follow(page, "Certificates", "site")
        page.get_by_role("heading", name="Rules").wait_for()
        expiry.wait_for()
        follow(page, "Alerts")
        page.get_by_text("No alert is silenced").wait_for()
        follow(page, "Backups")
        page.get_by_role("heading", name="Schedules").wait_for()
        expect(page.get_by_role("button", name="Back up")).to_have_count(0)


def test_a_member_is_told_that_all_is_well_and_asks_for_no_nodes(
    teams: Teams, chromium: Browser
) -> None:
    """The overview only listed what is hidden, and each workload's summary was denied the nodes."""
    member = teams.add("calm")
    assert member.create(kinds.DEPLOYMENTS, "idle", spec=workload_spec(0)).is_ok
    with signed_in(chromium, member) as page:
        page.get_by_text("Nothing that you may see needs attention.").wait_for()
        expect(page.get_by_role("link", name="Nodes")).to_be_hidden()
        follow(page, "Deployments", "idle")
        page.get_by_role("heading", name="Events").wait_for()


def test_a_claim_shows_its_kind_limit_and_snapshots(teams: Teams, chromium: Browser) -> None:
    member = teams.add("sized")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "spec": spec | {"volumeName": "v"},
    }
    items = [claim | {"metadata": {"name": "data", "annotations": {ENFORCED_LIMIT: "300Mi"}}}]
    for name, source in (("before", "data"), ("foreign", "other")):
        kind = {"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot"}
        of_claim = {"source": {"persistentVolumeClaimName": source}}
        items.append(kind | {"metadata": {"name": name}, "spec": of_claim})
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    teams.server.kubectl("create", "-n", "sized", "-f", "-", given=listing)
    with signed_in(chromium, member) as page:
        follow(page, "Claims", "data")
        expect(page.locator("dl.facts").filter(has_text="Limit")).to_contain_text(
            "KindsizedLimit300Mi"
        )
        snapshots = page.get_by_role("region", name="Snapshots")
        snapshots.get_by_role("link", name="before").wait_for()
        expect(snapshots.get_by_role("link", name="foreign")).to_be_hidden()


def test_a_long_table_of_a_summary_shows_its_rest(teams: Teams, chromium: Browser) -> None:
    member = teams.add("wide")
    ports = [{"name": f"port-{number}", "port": number} for number in range(1, 102)]
    assert member.create(kinds.SERVICES, "many", spec={"ports": ports}).is_ok
    with signed_in(chromium, member) as page:
        follow(page, "Services", "many")
        press(page, "Show 1 more")
        page.get_by_role("cell", name="port-101").wait_for()


def test_a_list_waits_for_the_roles_of_a_member(teams: Teams, chromium: Browser) -> None:
    """A list that was opened before the roles were known asked for all namespaces."""
    member = teams.add("early")
    assert member.create(kinds.CONFIG_MAPS, "prices").is_ok
    with signed_in(chromium, member) as page:
        follow(page, "ConfigMaps")
        # Otherwise the held request could be one from before the reload.
        page.get_by_role("link", name="prices").wait_for()
        held: list[Route] = []
        page.route("**/access/rules?*", lambda route: held.append(route))  # noqa: PLW0108 - no builtin
        page.reload()
        page.get_by_role("heading", name="ConfigMaps", level=1).wait_for()
        while not held:
            page.wait_for_timeout(10)
        held[0].continue_()
        page.get_by_role("link", name="prices").wait_for()


def test_a_member_removes_an_image(teams: Teams, chromium: Browser, tmp_path: Path) -> None:
    member = teams.add("lab")
    archive = write_docker_archive(tmp_path / "web.tar", [b"layer"])
    reference = Images(teams.server, member.token).push(archive, "-n", "lab")
    with signed_in(chromium, member) as page:
        follow(page, "Images")
        page.get_by_role("cell", name=reference).wait_for()
        assert accessibility_problems(page) == []
        press(page, "Remove…", "Remove")
        page.get_by_text("There are no images").wait_for()
