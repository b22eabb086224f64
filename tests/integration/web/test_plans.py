"""The plans in the dialogs of the web page, in a real browser with simulated nodes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.browser import accessibility_problems, browser
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator

from decube.kube.local_volumes import (
    VolumeDirectoryState,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Locator, Page

CLAIM_SPEC = {
    "accessModes": ["ReadWriteOnce"],
    "resources": {"requests": {"storage": "1Mi"}},
    "storageClassName": "",
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(1):
            opened.kubectl("create", "deployment", "web", "--image=web:1")
            opened.kubectl("rollout", "status", "deployment/web")
            yield opened


@pytest.fixture(scope="module")
def page(server: Orchestrator) -> Iterator[Page]:
    cli = InnerCli(
        {"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)},
        reason="only the owner can turn access control on",
    )
    assert cli("access", "init", "--user", "ada", "--yes").returncode == 0
    code = cli("login", "--web", "-o", "name").stdout.strip()
    with browser() as chromium:
        tab = chromium.new_page()
        tab.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
        press(tab, "Sign in")
        tab.get_by_role("heading", name="Overview").wait_for()
        yield tab


def go(page: Page, path: str) -> None:
    page.evaluate("(path) => { location.hash = `#/kubernetes/${path}`; }", path)


def press(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("button", name=name, exact=True).click()


def plan_with(page: Page, text: str) -> Locator:
    plan = page.get_by_role("region", name="Plan")
    plan.get_by_text(text).first.wait_for()
    return plan


def test_a_drain_shows_what_goes_down(page: Page) -> None:
    go(page, "core/nodes/-/simulated-0")
    press(page, "Drain…")
    assert "Deployment default/web" in plan_with(page, "Plan: harm").inner_text()
    assert accessibility_problems(page) == []
    press(page, "Cancel")


def test_an_edit_shows_its_consequences(page: Page) -> None:
    go(page, "apps/deployments/default/web?tab=yaml")
    page.get_by_role("button", name="Discard").wait_for()
    page.get_by_text("replicas: 1", exact=True).first.click()
    page.keyboard.press("End")
    page.keyboard.press("Backspace")
    page.keyboard.type("3")
    press(page, "Review changes…")
    assert "2 pods start" in plan_with(page, "Plan: a safe change").inner_text()
    press(page, "Cancel", "Discard")


def test_a_plan_that_fails_does_not_block_a_deletion(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "configmap", "old")
    go(page, "core/configmaps/default/old")
    press(page, "Delete…")
    plan_with(page, "ConfigMap default/old")
    page.route("**/change-plans*", lambda route: route.abort(), times=1)
    press(page, "Cancel", "Delete…")
    plan_with(page, "There is no plan")
    press(page, "Delete")
    page.get_by_text("It was deleted.").wait_for()


def test_the_heading_counts_warnings(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "serviceaccount", "proxy", "-n", "kube-system")
    account = "--serviceaccount=kube-system:proxy"
    server.kubectl("create", "clusterrolebinding", "proxy", "--clusterrole=view", account)
    go(page, "core/serviceaccounts/kube-system/proxy")
    press(page, "Delete…")
    assert "next step: " in plan_with(page, "Plan: a safe change, with 1 warning").inner_text()
    press(page, "Cancel")


def create_bound_claim(server: Orchestrator, name: str) -> None:
    metadata = new_local_volume_metadata("simulated-0", name, VolumeDirectoryState.PRESENT)
    spec = {
        **local_volume_path_and_affinity("simulated-0", name),
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Mi"},
        "persistentVolumeReclaimPolicy": "Delete",
    }
    items = [
        {"kind": "PersistentVolume", "metadata": metadata, "spec": spec},
        {"kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": CLAIM_SPEC},
    ]
    manifests = "".join(json.dumps({"apiVersion": "v1", **item}) for item in items)
    server.kubectl("create", "-f", "-", given=manifests)
    server.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", f"pvc/{name}")


def test_the_deletion_of_a_claim_names_who_uses_it(server: Orchestrator, page: Page) -> None:
    create_bound_claim(server, "data")
    used = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
    server.kubectl("run", "db", "--image=db:1", f"--overrides={json.dumps({'spec': used})}")
    go(page, "core/persistentvolumeclaims/default/data")
    press(page, "Delete…")
    shown = page.get_by_role("region", name="Bound claims").inner_text()
    assert "data is used by pod/db; its files can be undeleted for 7 days" in shown
    plan_with(page, "it can be undeleted for 7 days")
    assert accessibility_problems(page) == []
    press(page, "Cancel")


def test_scaling_down_names_the_claims_that_go(server: Orchestrator, page: Page) -> None:
    create_bound_claim(server, "data-queue-0")
    labels = {"app": "queue"}
    pod = {"containers": [{"name": "main", "image": "queue:1"}]}
    spec = {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
    }
    item = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "queue"}}
    server.kubectl("create", "-f", "-", given=json.dumps({**item, "spec": spec}))
    go(page, "apps/statefulsets/default/queue")
    press(page, "Scale…")
    page.get_by_label("Replicas", exact=True).fill("0")
    assert "data-queue-0" in page.get_by_role("region", name="Bound claims").inner_text()
    press(page, "Cancel")
