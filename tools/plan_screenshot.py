"""Take the README's picture of `decube plan`, from its real output.

    .venv/bin/python -m tools.plan_screenshot

It runs a temporary server with simulated nodes and the objects of `plan_screenshot.yaml`.
"""

from __future__ import annotations

import html
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Final

from tests.support.browser import browser
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator

_PICTURE: Final = Path(__file__).parents[1] / "docs" / "images" / "plan.png"
_OBJECTS: Final = Path(__file__).with_suffix(".yaml")
_STYLE: Final = (
    "display:inline-block;margin:0;padding:20px 24px;max-width:126ch;white-space:pre-wrap;"
    "background:#12161d;color:#e6eaf1;font:14px/1.5 'DejaVu Sans Mono',monospace"
)


def plan_a_release(server: Orchestrator) -> str:
    """Return the plan of a new image, and of more memory than a node has."""
    server.kubectl("create", "namespace", "shop")
    server.kubectl("apply", "-n", "shop", "-f", str(_OBJECTS))
    server.kubectl("rollout", "status", "-n", "shop", "-f", str(_OBJECTS), "--timeout=50s")
    release = server.directory / "shop.yaml"
    release.write_text(_OBJECTS.read_text().replace(":1.4", ":1.5").replace("2Gi", "512Gi"))
    done = Cli({"DECUBE_ADDRESS": server.rest_address})("plan", "-f", str(release), "-n", "shop")
    if not done.stdout:
        raise SystemExit(done.stderr)
    return done.stdout


def main() -> None:
    """Write the picture."""
    with tempfile.TemporaryDirectory() as directory, Orchestrator(Path(directory)) as server:
        server.ensure_started()
        with server.simulated_nodes(3):
            output = plan_a_release(server)
    print(output)
    command = '<b style="color:#8ab4ff">$ decube plan -f shop.yaml -n shop</b>'
    with browser() as chromium, closing(chromium.new_page()) as page:
        page.set_content(f'<pre style="{_STYLE}">{command}\n{html.escape(output)}</pre>')
        page.locator("pre").screenshot(path=_PICTURE)


if __name__ == "__main__":
    main()
