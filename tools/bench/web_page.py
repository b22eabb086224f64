"""The web page in Chromium: its first paint, 10,000 pods while they change, and a simulated day."""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from playwright.sync_api import sync_playwright

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from tools.bench import web_day
from tools.bench.figures import MET, MISSED, Bench, Section
from tools.bench.orchestrator import PODS, deployment, roll_out
from tools.bench.planes import Plane
from tools.servers import DECUBE, NodeProcess

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, Page

ABOUT: Final = f"""\
Headless Chromium, on the cores that it shares with the server. The page opens with an empty
cache; it is complete when the overview has its figures. A change is a new ConfigMap, from its
request until its row is in the page. 10,000 pods run on simulated nodes, and 50 of them change each
second. Frames are those of a list that scrolls by 12 rows in each. Memory is that of the page's
objects after a garbage collection.

{web_day.ABOUT}"""
PODS_MAX: Final = 10_000
PODS_OF_A_NODE: Final = 100
CHANGES_EACH_S: Final = 50
OPENINGS: Final = 11
CHANGES: Final = 11
FRAMES: Final = 300
OPEN_S: Final = 60
PAINT_MS_MAX: Final = 200.0
CHANGE_MS_MAX: Final = 200.0
FRAME_MS_MAX: Final = 34.0
GROWTH_MB_MAX: Final = 1.0
GROWTH_NODES_MAX: Final = 20
GROWTH_LISTENERS_MAX: Final = 10
"""Both counts vary by a few. One more for each hour would exceed them."""
_SCROLL: Final = """async (frames) => {
  const box = document.querySelector(".rows");
  const found = [];
  let before = await new Promise(requestAnimationFrame);
  for (let frame = 0; frame < frames; frame += 1) {
    box.scrollTop += 408;
    if (box.scrollTop + box.clientHeight >= box.scrollHeight - 1) box.scrollTop = 0;
    const now = await new Promise(requestAnimationFrame);
    found.push(now - before);
    before = now;
  }
  return found;
}"""
_COMPLETE: Final = """async () => {
  while (!document.querySelector("main .card .facts")) await new Promise(requestAnimationFrame);
  return performance.now();
}"""
_CHANGED: Final = """async (name) => {
  const main = document.querySelector("main");
  const seen = new Promise((done) => new MutationObserver((_, observer) => {
    if (!main.textContent.includes(name)) return;
    observer.disconnect();
    done(performance.now());
  }).observe(main, { subtree: true, childList: true, characterData: true }));
  const began = performance.now();
  await fetch("kubernetes/api/v1/namespaces/default/configmaps", {
    method: "POST",
    headers: {
      "authorization": `Bearer ${sessionStorage.getItem("decube.token")}`,
      "content-type": "application/json",
    },
    body: JSON.stringify({ metadata: { name } }),
  });
  return (await seen) - began;
}"""
_PAINTED: Final = """() => new Promise((done) => new PerformanceObserver((list) => {
  for (const one of list.getEntriesByName("first-contentful-paint")) done(one.startTime);
}).observe({ type: "paint", buffered: true }))"""


@contextmanager
def serving(directory: Path) -> Iterator[tuple[Plane, str]]:
    """Run a server with the Kubernetes API; return it and its REST address."""
    directory.mkdir(parents=True)
    with NodeProcess(directory, DECUBE_ORCHESTRATOR_ADDRESS="127.0.0.1:0") as server:
        server.command.append("--orchestrator")
        server.ensure_started()
        kubeconfig = directory / "data" / "kubernetes" / "kubeconfig"
        yield Plane(kubeconfig, [server.pid]), server.rest_address


async def fill(plane: Plane, number: int) -> None:
    """Create pods, and wait until they run."""
    api = KubernetesClient(load_client_config(plane.kubeconfig))
    for index in range(10):
        await roll_out(api, deployment(f"web-{index}", number // 10))
    api.close()


async def keep_changing(kubeconfig: Path) -> None:
    """Change some pods each second, until this process is killed."""
    api = KubernetesClient(load_client_config(kubeconfig))
    pods = (await api.call("GET", PODS.path("default")))["items"]
    names = [pod["metadata"]["name"] for pod in pods]
    number = 0
    while True:
        begun_s = time.monotonic()
        for _ in range(CHANGES_EACH_S):
            change = {"metadata": {"annotations": {"changed": str(number)}}}
            path = PODS.path("default", names[number * 37 % len(names)])
            await api.call("PATCH", path, change, media_type="application/merge-patch+json")
            number += 1
        await asyncio.sleep(max(0.0, 1 - (time.monotonic() - begun_s)))


def sign_in(page: Page, address: str) -> None:
    """Sign the page in as the owner of the server."""
    command = [DECUBE, "login", "--web", "-o", "name"]
    environment = {**os.environ, "DECUBE_ADDRESS": address, "KUBECONFIG": ""}
    code = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    page.goto(f"http://{address}/#/sign-in")
    page.get_by_label("Its code, or your token").fill(code.stdout.strip())
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("button", name="Sign out").wait_for()


def opening_ms(browser: Browser, address: str) -> tuple[float, float]:
    """Open the page; return the times until the browser shows something, and everything."""
    page = browser.new_page()
    page.goto(f"http://{address}/")
    complete_ms, painted_ms = float(page.evaluate(_COMPLETE)), float(page.evaluate(_PAINTED))
    page.close()
    return painted_ms, complete_ms


def change_ms(page: Page, address: str) -> float:
    """Return the median time until a change is in the page."""
    page.goto(f"http://{address}/#/kubernetes/core/configmaps")
    page.get_by_role("search").wait_for()
    return statistics.median(page.evaluate(_CHANGED, f"new-{index}") for index in range(CHANGES))


def day_lines(bench: Bench, chromium: str) -> list[str]:
    """Return how the page grows in a simulated day."""
    hours = max(1, bench.sized(web_day.HOURS))
    with serving(bench.directory / "web-day") as (plane, address), plane.nodes(2):
        asyncio.run(fill(plane, web_day.PODS))
        with sync_playwright() as playwright:
            options = ["--no-sandbox", web_day.NO_COMPILERS]
            browser = playwright.chromium.launch(executable_path=chromium, args=options)
            tabs = web_day.live_a_day(browser, address, lambda tab: sign_in(tab, address), hours)
            browser.close()
    lines = []
    for name, (before, halfway, after) in tabs.items():
        has_grown = (
            after.heap_mb - before.heap_mb > GROWTH_MB_MAX
            or after.nodes - before.nodes > GROWTH_NODES_MAX
            or after.listeners - before.listeners > GROWTH_LISTENERS_MAX
        )
        lines.append(
            f"- {hours} simulated hours {name}: {before.heap_mb:.1f} to {after.heap_mb:.1f} MB "
            f"({halfway.heap_mb:.1f} halfway), "
            f"{before.nodes} to {after.nodes} DOM nodes, {before.listeners} to {after.listeners} "
            f"listeners (target: at most {GROWTH_MB_MAX:g} MB, {GROWTH_NODES_MAX} nodes and "
            f"{GROWTH_LISTENERS_MAX} listeners more: {MISSED if has_grown else MET})"
        )
    return lines


def measure(bench: Bench) -> Section:
    """Measure the page with an empty store, then with many pods."""
    chromium = shutil.which("chromium") or shutil.which("google-chrome")
    if chromium is None:
        return Section("Web page", ABOUT, lines=["- not measured: there is no chromium"])
    pods, open_s = bench.sized(PODS_MAX), bench.sized(OPEN_S * 20) // 20
    with (
        serving(bench.directory / "web-page") as (plane, address),
        plane.nodes(pods // PODS_OF_A_NODE + 1),
    ):
        asyncio.run(fill(plane, pods))
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
            openings = [opening_ms(browser, address) for _ in range(OPENINGS)]
            paint_ms, complete_ms = map(statistics.median, zip(*openings, strict=True))
            page = browser.new_page(viewport={"width": 1360, "height": 850})
            sign_in(page, address)
            changed_ms = change_ms(page, address)
            begun_s = time.monotonic()
            page.goto(f"http://{address}/#/kubernetes/core/pods")
            page.get_by_text(f"{pods} rows", exact=True).wait_for()
            loaded_s = time.monotonic() - begun_s
            with changing(plane):
                frames = sorted(page.evaluate(_SCROLL, FRAMES))
                before_mb = web_day.use_of(page).heap_mb
                page.wait_for_timeout(1000 * open_s)
                grown_mb = web_day.use_of(page).heap_mb - before_mb
            browser.close()
    p50, p95 = statistics.median(frames), frames[len(frames) * 95 // 100]
    lines = [
        _limited("first paint of the overview", paint_ms, PAINT_MS_MAX, "ms"),
        f"- overview complete after {complete_ms:.0f} ms",
        _limited("a change is in the page", changed_ms, CHANGE_MS_MAX, "ms"),
        _limited(f"frames while {pods:,} pods scroll, p95", p95, FRAME_MS_MAX, "ms"),
        f"- the same, p50: {p50:.1f} ms; slowest: {frames[-1]:.0f} ms",
        f"- list of {pods:,} pods complete after {loaded_s:.1f} s, in {before_mb:.0f} MB",
        _limited(f"memory after {open_s} s more, growth", grown_mb, GROWTH_MB_MAX, "MB"),
        *day_lines(bench, chromium),
    ]
    print("  " + "\n  ".join(lines), flush=True)
    return Section("Web page", ABOUT, lines=lines)


@contextmanager
def changing(plane: Plane) -> Iterator[None]:
    """Change pods in another process, which does not slow the browser's client."""
    command = [sys.executable, "-m", __name__, str(plane.kubeconfig)]
    with subprocess.Popen(command) as process:
        try:
            yield
        finally:
            process.kill()


def _limited(what: str, value: float, limit: float, unit: str) -> str:
    verdict = MET if value <= limit else MISSED
    return f"- {what}: {value:.1f} {unit} (target: at most {limit:g}: {verdict})"


if __name__ == "__main__":
    asyncio.run(keep_changing(Path(sys.argv[1])))
