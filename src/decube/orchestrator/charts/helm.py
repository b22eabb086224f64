"""Runs Helm for one release, with nothing of the server but a token of a ServiceAccount.

Helm gets an empty home and environment, and the chart as a local archive. Its templates can read
neither files nor variables, and resolve no names. Only the `$ref` of a chart's JSON schema can read
files and URLs, so schemas are not validated.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
import resource
import shutil
import signal
import tempfile
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.process.subprocesses import parent_death_signal
from decube.orchestrator.charts.failure import ChartFailure

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.metadata import Object
    from decube.orchestrator.charts.inputs import ChartInputs
    from decube.orchestrator.charts.releases import Release

HELM_FAILED: Final = "HelmFailed"
TIME_S_MAX: Final = 3600
"""For all hooks of an operation together."""
_MEMORY_BYTES_MAX: Final = 2 * 2**30
_STDERR_BYTES_MAX: Final = 2**20
_SET_STRINGS_MAX: Final = 1000
_LIST_ITEM: Final = re.compile(r"((?:\\.|[^,])*),", re.DOTALL)
"""In Helm's `{a,b}`, where a backslash escapes any character."""
_SWITCHES: Final = {
    "createNamespace": "--create-namespace",
    "forceConflicts": "--force-conflicts",
    "takeOwnership": "--take-ownership",
}


async def install_or_upgrade(
    release: Release, inputs: ChartInputs, archive: bytes, labels: Mapping[str, str]
) -> None:
    """Deploy a new revision. A failure leaves what is there. Raises `ChartFailure`."""
    spec = inputs.spec
    files = {f"values-{number}.yaml": values for number, values in enumerate(inputs.values, 1)}
    options, set_files = set_options(spec.get("set", {}))
    arguments = [
        *("upgrade", release.name, "./chart.tgz", "--install", "--reset-values"),
        "--skip-schema-validation",
        f"--timeout={spec.get('timeout', '5m')}",
        *(f"--labels={name}={value}" for name, value in labels.items()),
        *switches_of(spec),
        *(f"--values={name}" for name in files),
        *options,
    ]
    await _run(release, arguments, files | set_files | {"chart.tgz": archive})


async def uninstall(release: Release, spec: Object) -> None:
    """Delete a release with its objects. Raises `ChartFailure`."""
    timeout = f"--timeout={spec.get('timeout', '5m')}"
    await _run(release, ["uninstall", release.name, "--ignore-not-found", timeout], {})


def switches_of(spec: Object) -> list[str]:
    """Return the options for the fields of a spec that say how Helm applies objects."""
    switches = [switch for field, switch in _SWITCHES.items() if spec.get(field)]
    if spec.get("serverSide") == "false":  # It has no conflicts, and Helm rejects both together.
        switches = [switch for switch in switches if switch != _SWITCHES["forceConflicts"]]
    return [*switches, f"--server-side={spec['serverSide']}"] if "serverSide" in spec else switches


def set_options(values: Mapping[str, int | str]) -> tuple[list[str], dict[str, bytes]]:
    """Return the options for `spec.set`, and their files.

    As in k3s, only numbers, booleans and null have a type. Strings are passed in files, because
    all users of the machine can read arguments.
    """
    options, files = [], dict[str, bytes]()
    for key, value in sorted(values.items()):
        if "=" in key or "," in key:  # Helm would take the rest for the name of a file to read.
            raise ChartFailure(
                HELM_FAILED, f"the key {key} of spec.set has = or a comma: use spec.values"
            )
        if isinstance(value, int) or value.lower() in ("true", "false", "null"):
            options.append(f"--set={key}={value}")
            continue
        is_list = value.startswith("{") and value.endswith("}")
        items = re.findall(_LIST_ITEM, value[1:-1] + ",") if is_list else [value]
        if len(files) + len(items) > _SET_STRINGS_MAX:
            message = f"spec.set has more than {_SET_STRINGS_MAX} strings: use spec.values"
            raise ChartFailure(HELM_FAILED, message)
        own = {
            f"set-{number}": re.sub(r"\\(.)", r"\1", item, flags=re.DOTALL).encode()
            for number, item in enumerate(items, len(files))
        }
        files |= own
        names = ",".join(own)
        options.append(f"--set-file={key}=" + (f"{{{names}}}" if is_list else names))
    return options, files


async def _run(release: Release, arguments: list[str], files: dict[str, bytes]) -> None:
    if (program := shutil.which("helm")) is None:
        message = "the leading server has no program helm: put Helm 4 on the PATH of each server"
        raise ChartFailure("HelmMissing", message)
    try:
        await asyncio.to_thread(release.directory.mkdir, mode=0o700, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=release.directory) as home:
            for name, content in (files | {"kubeconfig": _kubeconfig(release)}).items():
                await asyncio.to_thread(Path(home, name).write_bytes, content)
            command = [program, *arguments, f"--namespace={release.namespace}"]
            async with asyncio.timeout(TIME_S_MAX):
                code, errors = await _run_process(command, home, release.driver)
    except TimeoutError:
        raise ChartFailure(HELM_FAILED, f"Helm has not ended within {TIME_S_MAX} s") from None
    except (OSError, ValueError) as error:
        raise ChartFailure(HELM_FAILED, f"cannot run Helm: {error}") from error
    if code:
        raise ChartFailure(HELM_FAILED, _message_of(code, errors))


async def _run_process(command: list[str], home: str, driver: str) -> tuple[int, str]:
    """Return the exit code and stderr. Helm outlives neither its task nor the server."""
    process = await asyncio.create_subprocess_exec(
        *command,
        cwd=home,
        env={
            "HOME": home,
            "TMPDIR": home,
            "KUBECONFIG": f"{home}/kubeconfig",
            "GOMAXPROCS": "2",
            "HELM_DRIVER": driver,
        },
        stdin=DEVNULL,
        stdout=DEVNULL,
        stderr=PIPE,
        preexec_fn=parent_death_signal(signal.SIGKILL),
    )
    try:
        # A template can allocate without end. Helm must go before the server does.
        with suppress(OSError):
            Path(f"/proc/{process.pid}/oom_score_adj").write_text("1000", encoding="ascii")  # noqa: ASYNC240 - in memory
        with suppress(OSError):
            resource.prlimit(process.pid, resource.RLIMIT_DATA, (_MEMORY_BYTES_MAX,) * 2)
        errors = bytearray()
        while process.stderr and (chunk := await process.stderr.read(2**16)):
            errors += chunk[: _STDERR_BYTES_MAX - len(errors)]
        return await process.wait(), errors.decode(errors="replace")
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()


def _message_of(code: int, errors: str) -> str:
    if found := re.search(r"^Error: (.*)", errors, re.MULTILINE | re.DOTALL):
        return found[1].strip()
    if re.search("out of memory|cannot allocate memory", errors):
        return f"Helm needs more than {_MEMORY_BYTES_MAX >> 30} GiB of memory for this chart"
    return f"Helm has ended with code {code}: " + errors.strip().partition("\n")[0]


def _kubeconfig(release: Release) -> bytes:
    ca = base64.b64encode(release.ca_pem.encode()).decode()
    cluster = {"server": release.server, "certificate-authority-data": ca}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "chart",
        "clusters": [{"name": "chart", "cluster": cluster}],
        "users": [{"name": "chart", "user": {"token": release.token}}],
        "contexts": [{"name": "chart", "context": {"cluster": "chart", "user": "chart"}}],
    }
    return json.dumps(config).encode()
