"""`decube diff`: compares objects and jobs with the result of a dry run of `decube apply`."""

import difflib
import json
from typing import TYPE_CHECKING, Final

from cyclopts import App

from decube.cli.kubernetes.manifests import Files, Recursive, read_definitions, resolve_manifests
from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.orchestrator.apply import (
    dry_run_concurrently,
    error_with_manifest_source,
    versions_with_warning,
)
from decube.cli.orchestrator.job_definitions import bind_jobs, definition_of
from decube.cli.terminal.diffs import color_diff_line
from decube.cli.terminal.output import as_yaml, print_line, print_list
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

app = App(name="diff", version_flags=[])
DIFFERENT: Final = 1


@app.default
def diff(
    *,
    file: Files = (),
    recursive: Recursive = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Show what `decube apply` would change. Exit code 1 if there are differences.

    For example:

        decube diff -f manifests/
    """
    definitions = read_definitions(file, recursive=recursive)
    objects, jobs = definitions.objects, bind_jobs(definitions, cluster)
    changed = []

    def compare(reference: str, old: Object, new: Object) -> None:
        if lines := _unified_diff(old, new, reference):
            changed.append({"object": reference, "diff": "\n".join(lines)})
            _print_diff(reference, lines, output)

    async def work(session: Session) -> None:
        from decube.plans.manifests import comparable_json

        kinds = await session.kinds()
        manifests = resolve_manifests(kinds, objects, cluster.namespace, session.namespace)
        async for manifest, call in dry_run_concurrently(session.api, manifests, force=True):
            try:
                versions = versions_with_warning(manifest, call.result())
            except DecubeError as error:
                raise error_with_manifest_source(error, manifest) from error
            old, new = (json.loads(comparable_json(obj) if obj else "{}") for obj in versions)
            if manifest.is_secret:
                old, new = _masked(old, new, "before"), _masked(new, old, "after")
            compare(manifest.reference, old, new)

    if objects:
        cluster.run(work)
    for job in jobs:
        old, new = job.apply(dry_run=True)
        compare(job.reference, definition_of(old) if old else {}, definition_of(new))
    if output in ("json", "yaml"):
        print_list("changed", changed, output)
    return DIFFERENT if changed else 0


def _masked(secret: Object, other: Object, side: str) -> Object:
    """Hide a Secret's values as `kubectl diff` does, but show which differ from `other`."""
    masked = {**secret}
    for field in secret.keys() & {"data", "stringData"}:
        values, others = secret[field], other.get(field)
        if not isinstance(values, dict):  # Only a manifest that the server has not validated.
            masked[field] = "***"
            continue
        others = others if isinstance(others, dict) else {}
        masked[field] = {
            key: "***" if others.get(key, value) == value else f"*** ({side})"
            for key, value in values.items()
        }
    return masked


def _unified_diff(old: Object, new: Object, name: str) -> list[str]:
    before, after = (as_yaml(obj).splitlines() if obj else [] for obj in (old, new))
    return list(difflib.unified_diff(before, after, f"{name} (now)", f"{name} (file)", lineterm=""))


def _print_diff(reference: str, lines: list[str], output: str) -> None:
    if output == "name":
        print_line(reference)
    elif output == "table":
        for line in lines:
            print_line(color_diff_line(line))
