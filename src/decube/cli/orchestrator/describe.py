"""`decube describe`: an object for people, with its events."""

from typing import TYPE_CHECKING, Any, Final

from cyclopts import App

from decube.cli.failures import report
from decube.cli.options import Output
from decube.cli.orchestrator.apply import LAST_APPLIED
from decube.cli.orchestrator.cluster import Cluster, Selector, Session
from decube.cli.orchestrator.event_table import (
    EventTable,
    events_of,
    objects_of,
    print_events,
    read_events,
)
from decube.cli.orchestrator.get import Reading
from decube.cli.orchestrator.targets import Targets, parse_targets
from decube.cli.output import as_yaml, print_line, print_object
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

app = App(name="describe", version_flags=[])
_HIDDEN: Final = ("managedFields", "resourceVersion", "uid", "generation", "generateName")


@app.default
def describe(
    *resources: Targets,
    selector: Selector = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Show objects in detail, with what happened to them.

    The events at the end say why a pod waits.

    For example:

        decube describe pod web-1
        decube describe deploy/web node/worker-1
        decube describe pods -l app=web
    """
    query = {"labelSelector": selector} if selector else {}

    async def work(session: Session) -> int:
        targets = parse_targets(await session.kinds(), resources)
        if selector and any(target.names for target in targets):
            raise Invalid("give either names or a selector", field="selector")
        reading = Reading(session, query, all_namespaces=False)
        described = []
        for target in targets:
            for item in await reading.objects(target):
                item["metadata"].pop("managedFields", None)
                place = item["metadata"].get("namespace", "")
                events = await read_events(
                    session.api, place, events_of(item["kind"], item["metadata"]["name"])
                )
                described.append({"object": item, "events": objects_of(events)})
                if output == "name":
                    print_line(target.kind.reference(item["metadata"]["name"]))
                elif output == "table":
                    if len(described) > 1:
                        print_line("")
                    _print(item, events)
        if output in ("json", "yaml"):
            print_object({"described": described, "count": len(described)}, output)
        elif not described and not reading.failures:
            report("there are no such objects")
        return reading.failures[0] if reading.failures else 0

    return cluster.run(work)


def _print(item: "Object", events: EventTable) -> None:
    metadata = {name: value for name, value in item["metadata"].items() if name not in _HIDDEN}
    notes = {
        key: text for key, text in metadata.get("annotations", {}).items() if key != LAST_APPLIED
    }
    metadata.pop("annotations", None)
    head: dict[str, Any] = {"name": metadata.pop("name"), "kind": item["kind"]}
    head |= metadata | ({"annotations": notes} if notes else {})
    rest = {
        name: value
        for name, value in item.items()
        if name not in ("apiVersion", "kind", "metadata") and value
    }
    print_line(as_yaml(head | _without_data(item["kind"], rest)).rstrip())
    if not events.rows:
        print_line("events: none")
        return
    print_line("events:")
    print_events(events, left_out=("OBJECT",))


def _without_data(kind: str, content: "Object") -> "Object":
    """Return the content of an object; a secret shows only the sizes of its values."""
    if kind != "Secret":
        return content
    sizes = {key: f"{len(text) * 3 // 4} bytes" for key, text in content.get("data", {}).items()}
    return {**content, "data": sizes}
