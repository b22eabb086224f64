"""The server's CPU time for one more CRD, as their number grows."""

from __future__ import annotations

import asyncio
import json
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.conditions import is_condition_true
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS
from tools.bench import planes
from tools.bench.figures import Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tools.bench.figures import Bench
    from tools.bench.planes import Plane

TITLE = "Many CRDs"
COUNTS = (10, 200)
"""Numbers of CRDs at which the cost is measured, before the largest of the run."""
PER_GROUP, FIELDS = 10, 50
RATIO_MAX = 1.1
ESTABLISHED_S_MAX = 60.0
MEASURED = 3 * PER_GROUP
ABOUT = f"""\
Each server has a number of CRDs of {FIELDS} fields, {PER_GROUP} in each API group. The servers
take turns for the next {MEASURED}: kubectl applies one, waits until it is established, and applies
an object of the new kind, for which it reads discovery and OpenAPI. The responses of discovery list
all CRDs, so that part cannot be constant."""


def measure(bench: Bench) -> Section:
    """Measure the CPU time for one more CRD, by the number that exist."""
    largest = max(bench.sized(bench.sizes.crds), COUNTS[0])
    counts = [*(count for count in COUNTS if count < largest), largest]
    with ExitStack() as stack:
        servers = {
            count: stack.enter_context(planes.decube(bench.directory / "crds" / str(count)))
            for count in counts
        }
        for count, plane in servers.items():
            asyncio.run(_create(plane, range(count - 1)))
            # What the server builds at the first request is no cost of the next CRDs.
            _apply(plane, count - 1)
            planes.wait_until_idle(plane)
        before_s = {count: plane.cpu_s() for count, plane in servers.items()}
        measured = bench.sized(MEASURED)
        for offset in range(measured):
            for count, plane in servers.items():
                _apply(plane, count + offset)
        planes.wait_until_idle(servers[largest])
        used_s = {count: plane.cpu_s() - before_s[count] for count, plane in servers.items()}
    return section({count: 1000 * seconds / measured for count, seconds in used_s.items()})


def section(cpu_ms: Mapping[int, float]) -> Section:
    """Format the results."""
    first, rows = min(cpu_ms), []
    for count, used_ms in cpu_ms.items():
        ratio = used_ms / cpu_ms[first]
        compared = ("", "") if count == first else (f"**{ratio:.2f}x**", verdict(RATIO_MAX, ratio))
        rows.append((f"{count:,}", amount(used_ms), *compared))
    head = ("CRDs", "server CPU for one more, ms", "ratio", "target")
    return Section(TITLE, ABOUT, lines=table(head, rows))


async def _create(plane: Plane, numbers: range) -> None:
    api = KubernetesClient(load_client_config(plane.kubeconfig))
    try:
        for number in numbers:
            crd = await api.call("POST", CUSTOM_RESOURCE_DEFINITIONS.path(""), _definition(number))
            path = CUSTOM_RESOURCE_DEFINITIONS.path("", crd["metadata"]["name"])
            async with asyncio.timeout(ESTABLISHED_S_MAX):
                while not is_condition_true(crd.get("status", {}).get("conditions"), "Established"):
                    await asyncio.sleep(0.01)
                    crd = await api.call("GET", path)
    finally:
        api.close()


def _apply(plane: Plane, number: int) -> None:
    crd, file = _definition(number), plane.kubeconfig.with_name("manifest.json")
    file.write_text(json.dumps(crd))
    plane.kubectl("apply", f"--filename={file}")
    plane.kubectl("wait", "--for=condition=Established", f"--filename={file}")
    item = {
        "apiVersion": f"{crd['spec']['group']}/v1",
        "kind": crd["spec"]["names"]["kind"],
        "metadata": {"name": "first"},
        "spec": {"field0": "value"},
    }
    file.write_text(json.dumps(item))
    plane.kubectl("apply", f"--filename={file}")


def _definition(number: int) -> dict[str, Any]:
    group, plural = f"addon{number // PER_GROUP}.example.com", f"widget{number}s"
    fields = {
        f"field{index}": {"type": "string", "description": f"Setting {index} of {plural}. " * 8}
        for index in range(FIELDS)
    }
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": f"Widget{number}", "plural": plural},
            "versions": [version],
        },
    }
