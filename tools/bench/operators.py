"""The everyday requests of operators and kubectl, on Kubernetes and on both stores of DeCube."""

from __future__ import annotations

from contextlib import ExitStack
from statistics import median
from typing import TYPE_CHECKING

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table

if TYPE_CHECKING:
    from collections.abc import Sequence

ABOUT = """\
`kubesim requests`: 16 client-go clients repeat one request, and discard the uncompressed responses.
They send JSON and prefer protobuf. The namespace has {objects:,} pods, and as many Events and
custom resources. The CRD has defaults, list types and a CEL rule. Lists are consistent. The control
planes run side by side, and take turns of one second. Figures are ratios to Kubernetes; CPU time
includes etcd."""
HEAD = ("request", f"{planes.KUBERNETES}, per s", "rate, embedded", "CPU", "rate, on etcd", "CPU")
OBJECTS = 2000
# Creates come last, because they would enlarge the lists.
LOADS = {
    "get": "get a Deployment",
    "get-custom": "get a custom resource",
    "list": "list 500 pods",
    "list-table": "the same as a table",
    "list-metadata": "the same as metadata",
    "decode-metadata": "the same as metadata, which the clients decode",
    "list-custom": "list 500 custom resources",
    "select-label": "select 10 pods by a label",
    "select-custom": "select 10 custom resources by a label",
    "select-phase": "select failed pods, of which there are none",
    "select-events": "select the 10 Events of a pod",
    "token": "request a service account token",
    "access-review": "create a SubjectAccessReview",
    "apply": "apply an unchanged Deployment",
    "apply-custom": "apply an unchanged custom resource",
    "patch": "patch an annotation of a pod",
    "patch-status": "patch the status of a custom resource",
    "create-custom": "create a custom resource",
    "create-secret": "create a Secret beside a quota of pods",
    "create-quota": "create a pod under that quota",
    "create-policy": "create a pod under a ValidatingAdmissionPolicy",
}


def measure(bench: Bench) -> Section:
    """Measure each request on all control planes in turn."""
    objects, rows = bench.sized(OBJECTS), []
    with ExitStack() as running:
        runners = []
        for start in (planes.kubernetes, planes.decube, planes.decube_on_etcd):
            plane = running.enter_context(start(bench.directory / "operators" / start.__name__))
            runners.append(running.enter_context(kubesim.request_loads(plane, objects)))
        for name, what in LOADS.items():
            rounds = [[run(name) for run in runners] for _ in range(bench.rounds)]
            rows.append((what, *_compared(*zip(*rounds, strict=True))))
            print(f"  {rows[-1]}", flush=True)
    about = ABOUT.format(objects=objects)
    return Section("Requests of operators and kubectl", about, lines=table(HEAD, rows))


def _compared(peer: Sequence[kubesim.Load], *others: Sequence[kubesim.Load]) -> list[str]:
    cells = [amount(median(load.rate for load in peer))]
    for loads in others:
        pairs = list(zip(loads, peer, strict=True))
        rate = median(own.rate / theirs.rate for own, theirs in pairs)
        cpu = median(own.server_cpu_ms / theirs.server_cpu_ms for own, theirs in pairs)
        cells += [f"**{rate:.2f}x**", f"{cpu:.2f}x"]
    return cells
