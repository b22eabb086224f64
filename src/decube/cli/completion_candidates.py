"""Dynamic completion: `decube __complete`, which the shell scripts call for all candidates.

It runs at each Tab. So it waits a second at most for names and ids, and prints nothing if no
server responds. Each line has a candidate and, after a tab, a description.
"""

import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from os import environ
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cli.command_list import SUMMARIES, app
from decube.cli.orchestrator import OBJECT_COMMANDS, POD_COMMANDS
from decube.cli.parsing.completion import declared_candidates
from decube.cli.server_selection import open_client
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.routes import ACCESS, LEASES, PODS, SNAPSHOTS
from decube.client.tls import ClientTls
from decube.kit.errors import DecubeError, NotFound
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from decube.cli.cluster.client import ManagerClient
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.kubeconfig import ClientConfig

TIMEOUT_S: Final = 4.0
"""A distant or busy server needs more than a second. A stopped one refuses at once."""
_ITEMS_MAX: Final = 1000
_PAGE_ITEMS: Final = 500
FLAGS: Final = frozenset(
    {
        *("--help", "-h", "--yes", "-y", "--ignore-not-found", "--all-namespaces", "-A"),
        *("--skip-hash-check", "--force", "--dry-run", "--empty", "--replace-data", "--end-tokens"),
        *("--watch", "-w", "--show-labels", "--all", "--wait", "--no-wait", "--undo"),
        *("--ignore-daemonsets", "--delete-emptydir-data", "--ignore-later"),
        *("--follow", "--previous", "-p", "--timestamps", "--prefix", "--all-containers"),
        *("--all-pods", "--stdin", "-i", "--tty", "-t", "-it", "-ti"),
        *("--status", "--dependents", "--exact", "--open", "--url"),
        *("--long", "--mine", "--in-doubt", "--from-failed", "--all-machines"),
        *("--volumes", "--orphaned", "--plan", "--webhooks", "--force-conflicts"),
    }
)
"""The boolean options of the commands below. All other options take a value."""
_NODE_OPTIONS: Final = ("--drain", "--lose", "--like")
_SHORT: Final = {"-n": "--namespace", "-c": "--config"}
_SHORT_OF_POD_COMMANDS: Final = {**_SHORT, "-c": "--container", "-f": "--follow"}
_OTHER_LOG_COMMANDS: Final = (["jobs", "logs"], ["jobs", "getlogs"], ["apps", "logs"])
_POD_OWNERS: Final = ("daemonset/", "deployment/", "job/", "service/", "statefulset/")
_ONE, _MANY = 1, sys.maxsize
COMMANDS: Final[dict[tuple[str, ...], int]] = {
    ("pods", "get"): _ONE,
    ("pods", "update"): _ONE,
    ("pods", "delete"): _MANY,
    ("leases", "get"): _ONE,
    ("leases", "renew"): _ONE,
    ("leases", "delete"): _MANY,
    ("snapshots", "get"): _ONE,
    ("snapshots", "verify"): _ONE,
    ("snapshots", "delete"): _MANY,
    ("snapshots", "download"): _ONE,
    ("snapshots", "restore"): _ONE,
    ("access", "grant"): _ONE,
    ("access", "revoke"): _ONE,
    ("cluster", "switchover"): _ONE,
    ("cluster", "replace"): _ONE,
    ("cluster", "restore"): 0,
}
"""The number of names or ids that each command accepts."""


@dataclass
class CommandLine:
    """The words before the cursor: complete arguments, options, and the unfinished word."""

    current: str
    arguments: list[str] = field(default_factory=list)
    options: dict[str, str] = field(default_factory=dict)
    option: str = ""
    """The option whose value is the unfinished word."""

    @classmethod
    def parse(cls, words: Sequence[str]) -> CommandLine:
        """Parse the words after `decube`; the last one is unfinished and can be empty."""
        *complete, current = words or [""]
        line = cls(current)
        for word in complete:
            if line.option:
                line.options[line.option] = word
                line.option = ""
            elif word.startswith("-"):
                name, equals, value = word.partition("=")
                is_pod_command = not POD_COMMANDS.isdisjoint(line.arguments[:1])
                is_like_logs = is_pod_command or line.arguments[:2] in _OTHER_LOG_COMMANDS
                name = (_SHORT_OF_POD_COMMANDS if is_like_logs else _SHORT).get(name, name)
                if equals:
                    line.options[name] = value
                elif name not in FLAGS:
                    line.option = name
            else:
                line.arguments.append(word)
        name, equals, value = current.partition("=")
        if equals and name.startswith("--") and not line.option:
            line.option, line.current = name, value
        return line

    @property
    def address(self) -> str:
        """The address of the server that the options or variables select."""
        return self.options.get("--address") or environ.get("DECUBE_ADDRESS") or DEFAULT_ADDRESS

    @property
    def token_file(self) -> Path | None:
        """The value of `--token-file`."""
        return self._path("--token-file")

    def client(self) -> RestClient:
        """Return a client for the server that the options or variables select."""
        tls = ClientTls(
            cacert=self._path("--cacert", "DECUBE_CACERT"),
            cert=self._path("--cert", "DECUBE_CERT"),
            key_file=self._path("--key", "DECUBE_KEY"),
        )
        return open_client(self.address, TIMEOUT_S, tls, self.token_file)

    def _path(self, option: str, variable: str = "") -> Path | None:
        text = self.options.get(option) or environ.get(variable)
        return expand_home(Path(text)) if text else None


def print_candidates(arguments: Sequence[str]) -> int:
    """Print candidates for `words WORD...`, or for `bash LINE` with the quotes that bash needs."""
    form, *rest = arguments or ("words",)
    words, quote = split_bash_line(rest[0]) if form == "bash" and rest else (list(rest), "")
    try:
        candidates = declared_candidates(app, SUMMARIES, words) or completion_candidates(words)
        for candidate, description in candidates:
            if form == "bash":
                print(quote_for_bash(candidate, words[-1], quote))
            else:
                print(f"{candidate}\t{description}" if description else candidate)
    except DecubeError:
        return 0
    return 0


def completion_candidates(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield names and ids for the last word. Raises `DecubeError`."""
    line = CommandLine.parse(words)
    if line.arguments[:1] in (["apps"], ["images"], ["deploy"]):
        yield from _application_candidates(line)
    elif line.arguments and line.arguments[0] in (*OBJECT_COMMANDS, "plan"):
        yield from _object_candidates(line)
    elif line.arguments[:1] == ["jobs"]:
        from decube.cli.jobs.completion import job_candidates

        yield from job_candidates(line)
    elif line.arguments == ["manual"] and not line.option:
        from decube.cli.manual.commands import name_candidates

        yield from name_candidates(line.current)
    else:
        yield from _rest_candidates(line)


def _rest_candidates(line: CommandLine) -> Iterator[tuple[str, str]]:
    if line.option == "--namespace":
        namespaces = {pod["namespace"] for pod in _list_rest_objects(line.client(), PODS, "*")}
        yield from ((name, "") for name in sorted(namespaces) if name.startswith(line.current))
        return
    command, names = tuple(line.arguments[:2]), line.arguments[2:]
    if command == ("cluster", "restore") and line.option == "--snapshot":
        for backup in _cluster_manager_client(line).call("GET", "/snapshots"):
            if backup["id"].startswith(line.current):
                yield backup["id"], backup["created_at"]
        return
    if line.option or line.current.startswith("-") or len(names) >= COMMANDS.get(command, 0):
        return
    for candidate, description in _name_candidates(line.arguments[0], line):
        is_new = candidate not in names and description not in names
        if candidate.startswith(line.current) and is_new and _is_printable_non_option(candidate):
            yield candidate, description


def _cluster_manager_client(line: CommandLine) -> ManagerClient:
    from decube.cli.cluster.client import find_manager

    directory = line.options.get("--data-dir")
    manager = find_manager(line.options.get("--config", ""), Path(directory) if directory else None)
    return manager.with_timeout(TIMEOUT_S)


def _name_candidates(noun: str, line: CommandLine) -> Iterator[tuple[str, str]]:
    if noun == "cluster":
        for machine in _cluster_manager_client(line).call("GET", "/members"):
            if machine["member_id"]:
                yield machine["name"], machine["role"]
        return
    client = line.client()
    if noun == "access":
        roles = client.call("GET", f"{ACCESS}/clusterroles")["items"]
        names = [role["metadata"]["name"] for role in roles]
        # Roles with a colon only exist to be aggregated into the built-in ones.
        yield from ((name, "") for name in names if ":" not in name)
        return
    if noun == "pods":
        for pod in _list_rest_objects(client, PODS, line.options.get("--namespace", "default")):
            yield pod["name"], pod["status"]
        return
    objects = _list_rest_objects(client, LEASES if noun == "leases" else SNAPSHOTS)
    for obj in objects:
        yield obj["id"], obj["name"]
    names = [obj["name"] for obj in objects if obj["name"]]
    if line.current:  # without a prefix, ids alone are enough
        yield from ((name, "") for name in dict.fromkeys(names) if names.count(name) == 1)


def _list_rest_objects(client: RestClient, route: str, namespace: str = "") -> list[dict[str, Any]]:
    objects: list[dict[str, Any]] = []
    token = ""
    while len(objects) < _ITEMS_MAX:
        query = {"limit": str(_PAGE_ITEMS)}
        query |= {"continue": token} if token else {}
        if namespace:
            # A standby without a primary can still list its own copy.
            query |= {"namespace": namespace, "consistency": "local"}
        page = client.call("GET", route, query=query)
        objects += page[route.rpartition("/")[2]]
        token = page.get("continue") or ""
        if not token:
            break
    return objects


def _is_printable_non_option(candidate: str) -> bool:
    return candidate.isprintable() and not candidate.startswith("-")


def split_bash_line(line: str) -> tuple[list[str], str]:
    """Split a line of bash up to the cursor into words without `decube`, and an open quote."""
    for quote in ("", '"', "'"):
        try:
            words = shlex.split(line + quote)
        except ValueError:
            continue
        if not quote and (not line or line[-1].isspace()) and not line.endswith("\\ "):
            words.append("")
        return words[1:] or [""], quote
    return [""], ""


def quote_for_bash(candidate: str, line: str, quote: str) -> str:
    """Return the text that replaces the unfinished word in bash.

    Outside quotes, bash replaces only the part after the last `:` or `=`.
    """
    if quote:
        return re.sub(r'(["$`\\])', r"\\\1", candidate) if quote == '"' else candidate
    value = line.partition("=")[2] if line.startswith("--") else line
    kept = max(value.rfind(":"), value.rfind("=")) + 1
    return re.sub(r"([^\w@%+=:,./-])", r"\\\1", candidate[kept:])


def _object_candidates(line: CommandLine) -> Iterator[tuple[str, str]]:
    """Yield Kubernetes resource types or object names. Raises `DecubeError`."""
    import asyncio

    is_reference = line.option == "--for" and line.arguments[0] == "events"
    is_reference |= line.option in (*_NODE_OPTIONS, "--delete")
    if line.option not in ("", "--namespace", "--container") and not is_reference:
        return
    if not line.option and (
        line.arguments[0] in ("events", "plan", "run", "top") or line.current.startswith("-")
    ):
        return
    if not line.option and line.arguments == ["rollout"]:
        return
    for name in asyncio.run(_discover_candidates(line, _kubernetes_config(line))):
        if name.startswith(line.current) and name not in line.arguments[1:]:
            yield name, ""


def _application_candidates(line: CommandLine) -> Iterator[tuple[str, str]]:
    import asyncio

    from decube.cli.applications.completion import application_candidates, image_candidates
    from decube.client.kubernetes.client import KubernetesClient

    noun, *arguments = line.arguments
    is_image = line.arguments[:2] == ["images", "remove"] and not line.option
    if line.option == "--namespace":
        yield from _object_candidates(line)
        return
    if line.current.startswith("-") or not (is_image or (noun == "apps" and arguments)):
        return
    config, namespace = _kubernetes_config(line), line.options.get("--namespace", "")

    async def read() -> list[str]:
        with closing(KubernetesClient(config, timeout_s=TIMEOUT_S)) as api:
            if is_image:
                return await image_candidates(api, namespace or config.namespace, arguments[1:])
            return await application_candidates(api, arguments, line.option, namespace)

    for name in asyncio.run(read()):
        if name.startswith(line.current) and _is_printable_non_option(name):
            yield name, ""


def _kubernetes_config(line: CommandLine) -> ClientConfig:
    from decube.cli.kubernetes.connection import client_config_of
    from decube.cli.kubernetes.kubeconfig_variable import choose_kubeconfigs

    file = line.options.get("--kubeconfig")
    return client_config_of(line, Path(file) if file else choose_kubeconfigs(line).paths)


async def _discover_candidates(line: CommandLine, config: ClientConfig) -> list[str]:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import discover_resources

    api = KubernetesClient(config, timeout_s=TIMEOUT_S)
    try:
        kinds = await discover_resources(api)
        namespace = line.options.get("--namespace") or config.namespace
        if line.arguments[0] in POD_COMMANDS and line.option != "--namespace":
            return await _pod_arguments(api, kinds, line, namespace)
        return await _object_names(api, kinds, line, namespace)
    finally:
        api.close()


async def _pod_references(
    api: KubernetesClient, kinds: ResourceMapper, line: CommandLine, namespace: str
) -> list[str]:
    """Return the names of pods; if none matches, TYPE/NAME of the objects that have pods."""
    if "/" in line.current:
        return await _object_names(api, kinds, line, namespace)
    pods, _ = await api.list(kinds.named("pods")[0].resource, {}, namespace)
    names = [pod["metadata"]["name"] for pod in pods]
    if any(name.startswith(line.current) for name in names):
        return names
    # With their names, because shells add a space after a complete word.
    return [
        prefix + obj["metadata"]["name"]
        for prefix in _POD_OWNERS
        if prefix.startswith(line.current)
        for obj in (await api.list(kinds.named(prefix[:-1])[0].resource, {}, namespace))[0]
    ]


async def _pod_arguments(
    api: KubernetesClient, kinds: ResourceMapper, line: CommandLine, namespace: str
) -> list[str]:
    """Return pods or TYPE/NAME; after that, its containers for `-c`, or its ports."""
    command, *arguments = line.arguments
    if not arguments:
        return [] if line.option else await _pod_references(api, kinds, line, namespace)
    if not line.option and command != "port-forward":
        return []
    kind_name, _, name = arguments[0].rpartition("/")
    obj = await api.get(kinds.named(kind_name or "pods")[0].resource, namespace, name)
    spec = obj.get("spec", {})
    spec = spec.get("template", {}).get("spec", spec)
    containers = [*(spec.get("containers") or ()), *spec.get("initContainers", ())]
    if line.option:
        return [container["name"] for container in containers]
    ports = [port for holder in (spec, *containers) for port in holder.get("ports", ())]
    return [str(port.get("containerPort") or port["port"]) for port in ports]


async def _object_names(
    api: KubernetesClient, kinds: ResourceMapper, line: CommandLine, namespace: str
) -> list[str]:
    arguments = line.arguments[2 if line.arguments[0] == "rollout" else 1 :]
    kind_name, slash, _ = line.current.partition("/")
    if line.option == "--namespace":
        kind_name, slash = "namespaces", ""
    elif line.arguments[0] == "drain" or line.option in _NODE_OPTIONS:
        kind_name, slash = "nodes", ""
    elif not slash and arguments and "/" not in arguments[0]:
        kind_name = arguments[0]
    elif not slash:
        return sorted({kind.plural for kind in kinds if "list" in kind.verbs})
    try:
        (kind,) = kinds.named(kind_name)
    except NotFound, ValueError:
        return []
    objects, _ = await api.list(kind.resource, {}, namespace if kind.is_namespaced else "")
    return [(f"{kind_name}/" if slash else "") + obj["metadata"]["name"] for obj in objects]
