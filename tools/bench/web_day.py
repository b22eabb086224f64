"""A day of the web page in a short time: its timers, changes, reconnections and navigation.

Playwright's clock waits for a real timer after each one of the page, and a day has 86,400 of them.
So the page gets a clock of its own, which runs as usual until it is asked to skip ahead.
"""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.request import Request, urlopen

if TYPE_CHECKING:
    from collections.abc import Callable

    from playwright.sync_api import Browser, Page

STEPS_OF_AN_HOUR: Final = 4
WARM_HOURS: Final = 4
HOURS: Final = 24
PODS: Final = 100
PATCHES_OF_A_STEP: Final = 20
NO_COMPILERS: Final = "--js-flags=--jitless"
"""V8 compiles functions as they get hot, for hundreds of views. That growth would hide a leak."""
ABOUT: Final = f"""\
The day is simulated, with {PODS} pods on a server of its own. The clock of the page skips ahead
second by second and runs every timer that is due. Each quarter of an hour has real changes:
{PATCHES_OF_A_STEP} pods change, one is replaced, and a key is written. Each hour, all streams are
cut. The state of the server arrives every 15 seconds of this clock, as a copy of the last real one.
One tab stays on the overview, and another opens the next view each quarter of an hour. Growth is
that of {HOURS} hours after {WARM_HOURS} hours of warming up, which also fills the page's cache of
lists. The browser's compilers are off, so it is the growth of the page's data, not of its machine
code. The server's clock is real, so the session does not end."""
_PODS: Final = "/kubernetes/api/v1/namespaces/default/pods"
_KEY: Final = "/api/v1/key?key=day"
_LISTS_KEPT: Final = 20
_SELECTED: Final = "kubernetes/core/pods?labels=app%3Dweb-2,other!%3D{step}"
_VIEWS: Final = (
    "kubernetes/core/pods",
    "kubernetes/apps/deployments/default/web-0",
    "kubernetes/apps/deployments/default/web-1?tab=yaml",
    "kubernetes/apps/deployments/default/web-2?tab=history",
    "kubernetes/core/nodes/-/simulated-0",
    "kubernetes/core/events",
    _SELECTED,
    "kinds",
    "keys",
    "keys/day",
    "leases",
    "runs",
    "snapshots",
    "",
)
_CLOCK: Final = """{
  const [date, since] = [Date.now, performance.now.bind(performance)];
  const timers = new Map();
  let skipped = 0, last = 0;
  const now = () => since() + skipped;
  const add = (repeats) => (run, ms = 0) => {
    timers.set(++last, { run, ms, repeats, at: now() + ms });
    return last;
  };
  const runDue = () => {
    for (const [id, timer] of timers) {
      while (timers.has(id) && timer.at <= now()) {
        if (timer.repeats) timer.at += Math.max(1, timer.ms);
        else timers.delete(id);
        timer.run();
      }
    }
  };
  setInterval(runDue, 4);
  Date.now = () => date() + skipped;
  performance.now = now;
  [window.setTimeout, window.setInterval] = [add(false), add(true)];
  window.clearTimeout = window.clearInterval = (id) => timers.delete(id);

  const sockets = new Set();
  let live = null, state = null;
  window.WebSocket = class extends WebSocket {
    constructor(address, protocols) {
      super(address, protocols);
      sockets.add(this);
      this.addEventListener("close", () => sockets.delete(this));
      if (!address.endsWith("/live")) return;
      live = this;
      this.addEventListener("message", ({ data }) => {
        state = JSON.parse(new TextDecoder().decode(data)).state ?? state;
      });
    }
  };
  setInterval(() => {
    const line = JSON.stringify({ type: "STATE", time: new Date(Date.now()), state });
    const data = new TextEncoder().encode(`${line}\\n`).buffer;
    if (state && live.readyState === WebSocket.OPEN) live.onmessage?.({ data });
  }, 15_000);
  window.cut = () => sockets.forEach((one) => one.close());
  window.skip = async (seconds) => {
    for (let second = 1; second <= seconds; second += 1) {
      skipped += 1000;
      runDue();
      await (second % 15 ? null : scheduler.postTask(() => {}));
    }
  };
  window.isSettled = () => document.querySelector("main h1") &&
    !document.querySelector(".loading, [role=alert]") && live.readyState === WebSocket.OPEN;
}"""
_SETTLED: Final = "() => isSettled()"


class Use(NamedTuple):
    """What a page holds after a garbage collection."""

    heap_mb: float
    nodes: int
    listeners: int


def use_of(page: Page) -> Use:
    """Collect the garbage, and return what remains."""
    session = page.context.new_cdp_session(page)
    # The first collection frees the scripts' objects, the second the nodes that they held.
    for _ in range(2):
        session.send("HeapProfiler.collectGarbage")
    heap, counted = session.send("Runtime.getHeapUsage"), session.send("Memory.getDOMCounters")
    session.detach()
    return Use(heap["usedSize"] / 1e6, counted["nodes"], counted["jsEventListeners"])


def live_a_day(
    browser: Browser, address: str, sign_in: Callable[[Page], None], hours: int = HOURS
) -> dict[str, tuple[Use, ...]]:
    """Return the use of each tab before, halfway through and after these hours."""
    staying, moving = tabs = browser.new_page(), browser.new_page()
    for tab in tabs:
        tab.add_init_script(_CLOCK)
        sign_in(tab)
    call = partial(_call, address, staying.evaluate("sessionStorage.getItem('decube.token')"))
    call("PUT", _KEY, {"value": ""})
    # The page keeps its latest lists, and their limited number would take days to reach.
    for number in range(_LISTS_KEPT):
        _open(moving, _SELECTED.format(step=f"warm-{number}"))
        _skip((moving,), 5, is_cut=False)
    uses: list[list[Use]] = []
    half = hours * STEPS_OF_AN_HOUR // 2
    for steps in (range(-WARM_HOURS * STEPS_OF_AN_HOUR, 0), range(half), range(half, 2 * half)):
        for step in steps:
            _open(moving, _VIEWS[step % len(_VIEWS)].format(step=abs(step)))
            _change(call, step)
            _skip(tabs, 3600 // STEPS_OF_AN_HOUR, is_cut=step % STEPS_OF_AN_HOUR == 1)
        # Both end with the same view, and with the streams of earlier views closed.
        _open(moving, "")
        _skip(tabs, 60, is_cut=False)
        uses.append([*map(use_of, tabs)])
    for tab in tabs:
        tab.close()
    names = ("on the overview", "moving between views")
    return dict(zip(names, zip(*uses, strict=True), strict=True))


def _open(tab: Page, view: str) -> None:
    tab.evaluate(
        "view => { location.hash = view; return new Promise(requestAnimationFrame); }", f"#/{view}"
    )
    tab.wait_for_function(_SETTLED)


def _skip(tabs: tuple[Page, ...], seconds: int, *, is_cut: bool) -> None:
    """Let time pass in all tabs at once."""
    for tab in tabs:
        if is_cut:
            tab.evaluate("cut()")
        tab.evaluate("seconds => void (window.skipping = skip(seconds))", seconds)
    for tab in tabs:
        tab.evaluate("skipping")
        tab.wait_for_function(_SETTLED)


def _change(call: Callable[[str, str, object], Any], step: int) -> None:
    """Make the changes of one step."""
    listed = call("GET", _PODS, None)["items"]
    names = [
        pod["metadata"]["name"] for pod in listed if "deletionTimestamp" not in pod["metadata"]
    ]
    replaced, *changed = (
        names[(step + offset) % len(names)] for offset in range(PATCHES_OF_A_STEP + 1)
    )
    for name in changed:
        call("PATCH", f"{_PODS}/{name}", {"metadata": {"labels": {"step": str(abs(step))}}})
    call("DELETE", f"{_PODS}/{replaced}", None)
    call("PUT", _KEY, {"value": str(step)})


def _call(address: str, token: str, method: str, path: str, body: object) -> Any:  # noqa: ANN401 - JSON
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {token}", "Content-Type": f"application/{kind}"}
    content = None if body is None else json.dumps(body).encode()
    request = Request(f"http://{address}{path}", content, headers, method=method)
    with urlopen(request, timeout=30) as response:  # noqa: S310 - http
        return json.load(response)
