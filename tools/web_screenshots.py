"""Take screenshots of every view of the web page: light, dark and as narrow as a phone.

    .venv/bin/python -m tools.web_screenshots DIRECTORY [PART_OF_A_NAME ...]

It runs a temporary server with simulated nodes and the objects of `web_screenshots.yaml`. Such
nodes run no containers, so the logs and terminals of pods show only their error. Each view becomes
NAME-VARIANT.png, and `sheet-VARIANT-N.png` shows several of them at once.
"""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from tests.support.browser import browser
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator

from tools.servers import DECUBE

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page


class Variant(NamedTuple):
    """A colour scheme and a window, and how many of its pictures a contact sheet has."""

    name: str
    colour: Literal["light", "dark"]
    width: int
    height: int
    sheet_columns: int
    sheet_rows: int


VARIANTS: Final = (
    Variant("light", "light", 1280, 800, 2, 3),
    Variant("dark", "dark", 1280, 800, 2, 3),
    Variant("narrow", "light", 390, 844, 6, 2),
)
_CHECKOUT: Final = "kubernetes/apps/deployments/shop/checkout"
_POD: Final = "kubernetes/core/pods/shop/orders-db-0"
VIEWS: Final = {
    **{name: f"kubernetes/core/{name}" for name in ("pods", "services", "nodes", "events")},
    "deployments": "kubernetes/apps/deployments",
    "deployment": _CHECKOUT,
    **{f"deployment-{tab}": f"{_CHECKOUT}?tab={tab}" for tab in ("yaml", "history", "log")},
    "pod": _POD,
    **{f"pod-{tab}": f"{_POD}?tab={tab}" for tab in ("log", "terminal")},
    "node": "kubernetes/core/nodes/-/simulated-0",
    "service": "kubernetes/core/services/shop/storefront",
    "service-broken": "kubernetes/core/services/shop/orders-db",
    "statefulset": "kubernetes/apps/statefulsets/shop/orders-db",
    "claim": "kubernetes/core/persistentvolumeclaims/shop/data-orders-db-0",
    "daemonset": "kubernetes/apps/daemonsets/shop/log-shipper",
    "batch-job": "kubernetes/batch/jobs/shop/migrate",
    "cronjob": "kubernetes/batch/cronjobs/shop/report",
    "cronjob-log": "kubernetes/batch/cronjobs/shop/report?tab=log",
    "configmap": "kubernetes/core/configmaps/shop/settings",
    "secret-yaml": "kubernetes/core/secrets/shop/payments?tab=yaml",
    "custom-resource": "kubernetes/example.com/certificates/shop/storefront",
    "namespace-history": "kubernetes/core/namespaces/-/shop?tab=history",
    **{name: name for name in ("kinds", "create", "jobs", "runs", "schedules", "executors")},
    "job": "jobs/invoices",
    "run": "runs/{run}",
    "key": "keys/greeting",
    **{name: name for name in ("keys", "leases", "snapshots", "standbys", "clusters", "sign-in")},
    # Last, so that its charts have samples.
    "overview": "",
}
_BAD_VERSION: Final = {
    "metadata": {"annotations": {"simulation.decube.io/outcome": "fail"}},
    "spec": {"containers": [{"name": "api", "image": "registry.example.com/shop/checkout:1.9.0"}]},
}
_CERTIFICATE: Final = """
apiVersion: example.com/v1
kind: Certificate
metadata: {name: storefront, namespace: shop}
spec: {host: shop.example.com}
status:
  conditions: [{type: Ready, status: "False", reason: Pending, message: the challenge has failed}]
"""
_JOB: Final = {"name": "invoices", "command": ["sh", "-c", "echo 12 invoices were sent"]}
_SETTLED: Final = """() => new Promise((done) => {
  const isLoaded = () => document.querySelector("main h1") && !document.querySelector(".loading");
  const wait = () => setTimeout(isLoaded() ? done : wait, 400);
  setTimeout(wait, 100);
  setTimeout(done, 10_000);
})"""


def run_decube(server: Orchestrator, *arguments: str) -> str:
    """Run a command as the owner of the server, and return its output."""
    settings = {"DECUBE_ADDRESS": server.rest_address, "DECUBE_ETCD_ADDRESS": server.etcd_address}
    environment = {**os.environ, **settings, "HOME": str(server.directory), "KUBECONFIG": ""}
    command = [str(DECUBE), *arguments]
    return subprocess.check_output(command, env=environment, text=True).strip()


def fill(server: Orchestrator) -> str:
    """Create what the views show. Return the id of a run."""
    server.kubectl("apply", "-f", str(Path(__file__).with_suffix(".yaml")))
    server.kubectl("rollout", "status", "-n", "shop", "deployment/checkout", "--timeout=50s")
    patch = json.dumps({"spec": {"template": _BAD_VERSION}})
    server.kubectl("patch", "-n", "shop", "deployment/checkout", "-p", patch)
    server.kubectl("apply", "-f", "-", given=_CERTIFICATE)
    job = server.directory / "job.json"
    job.write_text(json.dumps(_JOB))
    for command in (
        ("jobs", "create", "-f", str(job)),
        ("jobs", "schedule", "create", "nightly", "invoices", "--cron", "0 3 * * *"),
        ("leases", "create", "worker-1", "--name", "leader", "--ttl", "1h"),
        ("kv", "put", "greeting", "hello"),
        ("snapshots", "create", "before-release"),
    ):
        run_decube(server, *command)
    return str(json.loads(run_decube(server, "jobs", "run", "invoices", "-o", "json"))["id"])


def capture(page: Page, name: str, directory: Path) -> None:
    """Save the current view in all variants."""
    for variant in VARIANTS:
        page.emulate_media(color_scheme=variant.colour)
        page.set_viewport_size({"width": variant.width, "height": variant.height})
        page.evaluate(_SETTLED)
        page.screenshot(path=directory / f"{name}-{variant.name}.png", full_page=True)
        if page.evaluate("document.documentElement.scrollWidth") > variant.width:
            print(f"{name}-{variant.name}: wider than the window")


def save_sheets(chromium: Browser, names: list[str], variant: Variant, directory: Path) -> None:
    """Save the first screen of each picture on contact sheets."""
    size = variant.sheet_columns * variant.sheet_rows
    with closing(chromium.new_page()) as page:
        page.set_viewport_size({"width": variant.sheet_columns * (variant.width + 8), "height": 1})
        for start in range(0, len(names), size):
            figures = []
            for name in names[start : start + size]:
                picture = base64.b64encode((directory / f"{name}-{variant.name}.png").read_bytes())
                box = f"width:{variant.width}px;height:{variant.height + 24}px;overflow:hidden"
                image = f'<img src="data:image/png;base64,{picture.decode()}">'
                figures.append(f'<div style="{box}">{name}<br>{image}</div>')
            style = (
                "margin:0;display:flex;flex-wrap:wrap;gap:8px;background:#aaa;font:20px sans-serif"
            )
            page.set_content(f'<body style="{style}">{"".join(figures)}')
            path = directory / f"sheet-{variant.name}-{start // size + 1}.png"
            page.screenshot(path=path, full_page=True)


def take_all(server: Orchestrator, names: list[str], directory: Path) -> None:
    """Fill the server, sign in, and save these views."""
    run = fill(server)
    code = run_decube(server, "login", "--web", "-o", "name")
    with browser() as chromium:
        page = chromium.new_page()
        page.on("pageerror", lambda error: print(f"{page.url}: {error}"))
        page.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("button", name="Sign out").wait_for()
        for name in names:
            page.goto(f"http://{server.rest_address}/#/{VIEWS[name].format(run=run)}")
            capture(page, name, directory)
        for variant in VARIANTS:
            save_sheets(chromium, names, variant, directory)


def main(arguments: list[str]) -> None:
    """Save the views whose names contain one of the parts, or all."""
    if not arguments or arguments[0].startswith("-"):
        sys.exit(__doc__)
    directory, parts = Path(arguments[0]), arguments[1:] or [""]
    directory.mkdir(parents=True, exist_ok=True)
    names = [name for name in VIEWS if any(part in name for part in parts)]
    with tempfile.TemporaryDirectory() as home, Orchestrator(Path(home)) as server:
        server.ensure_started()
        executor = ExecutorProcess(Path(home) / "executor", server.rest_address)
        with server.simulated_nodes(3), closing(executor):
            executor.start()
            take_all(server, names, directory)
    print(f"{len(names)} views are in {directory}")


if __name__ == "__main__":
    main(sys.argv[1:])
