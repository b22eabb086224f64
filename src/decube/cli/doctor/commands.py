"""`decube doctor`: checks this machine and its cluster, and prints a remedy for each finding."""

import os
import socket
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.client_package import is_client_package
from decube.cli.doctor.login import with_login
from decube.cli.options import ConfigFile, ObjectOutput, Timeout
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.client.manual import find_manual_server
from decube.client.rest import RestClient
from decube.kit.durations import Duration
from decube.kit.errors import AlreadyExists, DecubeError, Unauthenticated
from decube.kit.imports import import_structlog
from decube.manual.pages import REFERENCE, site_path

if TYPE_CHECKING:
    from decube.doctor.findings import Check, Finding, Severity
    from decube.doctor.redaction import Redactor
    from decube.doctor.target import Target

app = App(name="doctor", version_flags=[])

_UNHEALTHY: Final = 7
_MANUAL_TIMEOUT_S: Final = 2.0
_COLORS: Final = {"ok": "32", "skipped": "2", "warning": "1;33", "error": "1;31"}
Checks = Annotated[
    str,
    Parameter(
        help="Only these areas or checks: machine, network, certificates, secret, backups, "
        "cluster, or a name such as machine/disk."
    ),
]
Bundle = Annotated[
    bool, Parameter(negative=(), help="Also write an archive without secrets, for a bug report.")
]
Strict = Annotated[bool, Parameter(negative=(), help="Exit with 7 after a warning too.")]
DataDir = Annotated[
    Path | None, Parameter(help="The data directory of a server of `decube up` or `decube dev`.")
]
ServerUrl = Annotated[str, Parameter(help="The URL of a server that this machine should reach.")]
CheckTimeout = Annotated[Timeout, Parameter(help="The time limit of each check.")]


@app.default
def doctor(
    *checks: Checks,
    bundle: Bundle = False,
    file: Annotated[Path | None, Parameter(help="The name of that archive.")] = None,
    strict: Strict = False,
    data_dir: DataDir = None,
    config: ConfigFile = None,
    address: ServerUrl = "",
    timeout: CheckTimeout = Duration.of_seconds(20),
    output: ObjectOutput = "table",
) -> int:
    """Find what is wrong with this machine and its cluster, and how to fix it.

    It changes nothing, and also works while the server is down or before anything
    is installed. After `decube login` on another machine, it reports the servers,
    nodes and applications that you may see, and names what it could not examine.
    The exit code is 7 if it finds an error, else 0.

    For example:

        sudo decube doctor
        sudo decube doctor network cluster/nodes
        sudo decube doctor --bundle
        decube doctor --data-dir ./.decube -o json
    """
    import_structlog()
    import msgspec

    from decube.doctor.findings import Finding, run_checks, select_checks
    from decube.kit import logging

    logging.configure(level="error", form="auto", output="stderr")
    file = file or (_default_bundle_file() if bundle else None)
    if file is not None and file.exists():
        raise AlreadyExists(f"{file} exists", hint="--file names another")
    if is_client_package() and not (file or data_dir or config):
        target, available, redactor = _inspect_login(address, timeout.seconds)
    else:
        target, available, redactor = _inspect_machine(config, data_dir, address, timeout.seconds)
    findings = [
        Finding(found.check, found.severity, redactor.redact(found.message), found.remedy)
        for found in run_checks(select_checks(available, checks), target, timeout.seconds)
    ]
    counts = Counter(finding.severity for finding in findings)
    manual = _find_manual(target)
    if output == "table":
        _print_findings(findings, manual)
        print_line(f"\n{_summary(counts, is_login=target.login is not None)}")
    if file is not None:
        from decube.doctor.bundle import write_bundle

        write_bundle(file, target, findings)
    if output != "table":
        totals = {"errors": counts["error"], "warnings": counts["warning"]}
        written = {"bundle": str(file)} if file else {}
        linked = {"manual": f"{manual}/{site_path('doctor')}"} if manual else {}
        listed = {"findings": msgspec.to_builtins(findings)}
        print_object({**listed, **totals, **written, **linked}, output)
    elif file is not None:
        print_line(
            f"wrote {file}: it has no secrets, but names and addresses; read it before you send it"
        )
    return _UNHEALTHY if counts["error"] or (strict and counts["warning"]) else 0


class _Inspection(NamedTuple):
    target: Target
    checks: Sequence[Check]
    redactor: Redactor


def _inspect_machine(
    config: Path | None, data_dir: Path | None, address: str, timeout_s: float
) -> _Inspection:
    """Inspect what runs on this machine, or else the cluster of the user's login."""
    from decube.cli.doctor.discovery import find_target
    from decube.doctor.bundle import redactor_for
    from decube.doctor.catalogue import checks_for
    from decube.installation.layout import Layout

    urls = (RestClient(address, timeout_s).address,) if address else ()
    target = find_target(Layout(), config, data_dir, urls)
    has_cluster = target.installation or target.api or target.agent_data
    if not target.is_selected and (target.is_restricted or not has_cluster):
        target = with_login(target, address, timeout_s)
    return _Inspection(target, checks_for(target), redactor_for(target))


def _inspect_login(address: str, timeout_s: float) -> _Inspection:
    """Inspect only the cluster of the user's login, which the client package can do."""
    from decube.doctor.checks.remote import CHECKS
    from decube.doctor.redaction import Redactor, secret_values
    from decube.doctor.target import Target
    from decube.installation.layout import Layout

    target = with_login(Target(layout=Layout(), environment=os.environ), address, timeout_s)
    if target.login is None:
        raise Unauthenticated(
            "decube-client checks the cluster of a login, and there is none",
            hint="`decube access tokens create NAME` on a server prints the command to log in",
        )
    return _Inspection(target, CHECKS, Redactor(secret_values(os.environ)))


def _default_bundle_file() -> Path:
    from decube.kit.clock import SystemClock

    return Path(f"decube-doctor-{socket.gethostname()}-{SystemClock().now():%Y%m%dT%H%M%SZ}.tar.gz")


def _find_manual(target: Target) -> str | None:
    """Return the URL of the checked server, if that responds and serves the manual."""
    with suppress(DecubeError):
        if target.api is not None:
            return find_manual_server(target.api.client(_MANUAL_TIMEOUT_S))
        if target.login is not None:
            return find_manual_server(target.login())
    return None


def _print_findings(findings: Sequence[Finding], server: str | None) -> None:
    """Print one line for each finding, and below it its remedy and the pages that it names."""
    has_colors = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    width = max((len(finding.check) for finding in findings), default=0)
    for finding in findings:
        severity = f"{finding.severity:<7}"
        if has_colors:
            severity = f"\x1b[{_COLORS[finding.severity]}m{severity}\x1b[0m"
        message = escape_controls(" ".join(finding.message.split()))
        print_line(f"{severity}  {finding.check:<{width}}  {message}")
        if finding.remedy:
            print_line(f"{'':<7}  {'remedy:':>{width}}  {escape_controls(finding.remedy)}")
        for page in REFERENCE.findall(f"{message} {finding.remedy}") if server else ():
            print_line(f"{'':<7}  {'manual:':>{width}}  {server}/{site_path(*page)}")
    if any(finding.remedy for finding in findings):
        place = f"{server}/{site_path('doctor')}" if server else "`decube manual doctor`"
        print_line(f"\nThe manual explains these checks: {place}")


def _summary(counts: Counter[Severity], *, is_login: bool) -> str:
    from decube.kit.text import count_of

    if counts["skipped"] == counts.total():
        return "nothing could be examined"
    errors, warnings = counts["error"], counts["warning"]
    is_partial = is_login and counts["skipped"] > 0
    found = f"{count_of(errors, 'error')}, {count_of(warnings, 'warning')}"
    summary = found if errors or warnings else "no problems found"
    return f"{summary}, but not everything could be examined" if is_partial else summary
