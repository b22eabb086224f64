"""`decube describe`: shows objects in detail, with their events."""

from base64 import b64decode
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cyclopts import App

from decube.cli.kubernetes.options import Cluster, Selector, Session, Targets, parse_targets
from decube.cli.options import Output
from decube.cli.orchestrator.events import (
    events_from_table,
    involved_object_fields,
    print_events,
    read_events,
)
from decube.cli.orchestrator.get import TargetReader
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_yaml, print_line, print_list
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object
    from decube.client.kubernetes.tables import ObjectTable

app = App(name="describe", version_flags=[])
_HIDDEN: Final = ("managedFields", "resourceVersion", "uid", "generation", "generateName")


@app.default
def describe(
    *resources: Targets,
    selector: Selector = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Show objects in detail, with their events.

    The events at the end say why a pod is pending.

    For example:

        decube describe pod web-1
        decube describe deploy/web node/worker-1
        decube describe pods -l app=web
    """
    query = {"labelSelector": selector} if selector else {}

    async def work(session: Session) -> int:
        from decube.kit.tasks import map_in_batches

        targets = parse_targets(await session.kinds(), resources)
        reader = TargetReader(session, targets, query, all_namespaces=False)
        described = []
        async for target, objects, _ in reader.objects():
            async for obj, call in map_in_batches(objects, partial(_read_events_of, session)):
                obj["metadata"].pop("managedFields", None)
                try:
                    events = call.result()
                except Denied as error:
                    report(f"warning: {error.message}")
                    events = None
                described.append({"object": obj, "events": events and events_from_table(events)})
                if output == "name":
                    print_line(target.kind.reference(obj["metadata"]["name"]))
                elif output == "table":
                    if len(described) > 1:
                        print_line("")
                    _print_description(obj, events)
        if output in ("json", "yaml"):
            print_list("described", described, output)
        elif not described and not reader.failures:
            report("there are no such objects")
        return reader.failures[0] if reader.failures else 0

    return cluster.run(work)


async def _read_events_of(session: Session, obj: Object) -> ObjectTable:
    fields = involved_object_fields(obj["kind"], obj["metadata"]["name"])
    return await read_events(session.api, obj["metadata"].get("namespace", ""), fields)


def _print_description(obj: Object, events: ObjectTable | None) -> None:
    from decube.kube.metadata import LAST_APPLIED_ANNOTATION

    metadata = {name: value for name, value in obj["metadata"].items() if name not in _HIDDEN}
    annotations = dict(metadata.pop("annotations", {}))
    annotations.pop(LAST_APPLIED_ANNOTATION, None)
    header: dict[str, Any] = {"name": metadata.pop("name"), "kind": obj["kind"]}
    header |= metadata | ({"annotations": annotations} if annotations else {})
    rest = {
        name: value
        for name, value in obj.items()
        if name not in ("apiVersion", "kind", "metadata") and value not in (None, "", {}, [])
    }
    if (obj["apiVersion"], obj["kind"]) == ("v1", "Secret"):
        data = obj.get("data", {})
        rest["data"] = {key: f"{len(b64decode(value))} bytes" for key, value in data.items()}
    for fields in filter(None, (header, rest)):
        print_line(as_yaml(fields).rstrip())
    if events is None or not events.rows:
        print_line("events: unknown" if events is None else "events: none")
        return
    print_line("events:")
    print_events(events, omitted=("OBJECT",))
