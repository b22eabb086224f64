"""Runs Kubernetes' e2e specs, unchanged, on real nodes in a lab that no packet can leave.

    make conformance
    .venv/bin/python -m tools.conformance run --focus 'Proxy version v1'

docs/internals/conformance-lab.md describes the lab.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from tools.conformance import report
from tools.conformance.images import add_program_image
from tools.conformance.lab import NODE_NAMES, Lab
from tools.conformance.machines import LabError
from tools.conformance.runner import Limits, SpecRunner
from tools.conformance.spec_groups import SpecGroup, group_names, read_group
from tools.conformance.specs import Selection, is_serial, select_specs
from tools.dist.layers import BuildError


def run_specs(options: argparse.Namespace) -> int:
    """Run specs: in the lab of `up` if there is one, otherwise in a new one."""
    selection = _selection(options)
    if options.page and selection != Selection():
        raise LabError("--page is for a run of all conformance specs: select none")
    lab = serial_lab = Lab(options.name)
    names = select_specs(selection)
    with ExitStack() as labs:
        if not lab.is_kept:
            labs.enter_context(lab.started())
            if 0 < sum(map(is_serial, names)) < len(names):
                serial_lab = Lab(f"{options.name}-serial")
                labs.enter_context(serial_lab.started())
        logs = Path(tempfile.mkdtemp(prefix="run-", dir=lab.logs))
        runner = SpecRunner(names, Limits(options.processes, options.spec_timeout), logs)
        with suppress(KeyboardInterrupt):
            print(f"running {len(names)} specs; logs are in {logs}", flush=True)
            asyncio.run(runner.run(lab, serial_lab))
            if options.page:
                options.page.write_text(report.page(runner.results))
    (logs / "results.tsv").write_text(report.table(runner.results))
    print(report.summary(runner.results))
    return int(not all(result.is_passed for result in runner.results))


def list_specs(options: argparse.Namespace) -> int:
    """Print the names of specs."""
    print(*select_specs(_selection(options)), sep="\n")
    return 0


def start_lab(options: argparse.Namespace) -> int:
    """Start a lab that runs until `down`."""
    lab = Lab(options.name)
    lab.start(is_kept=True)
    print(f"the lab {lab.name} is ready; logs are in {lab.logs}")
    return 0


def stop_lab(options: argparse.Namespace) -> int:
    """Remove a lab, except for its logs."""
    Lab(options.name).stop()
    return 0


def execute(options: argparse.Namespace) -> int:
    """Run a command, such as kubectl, in the lab of `up`."""
    lab = Lab(options.name)
    machine = lab.nodes[options.node] if options.node else lab.control
    command = machine.command(*options.command, directory=Path.cwd())
    os.execvp(command[0], command)  # noqa: S606 - a command without a shell


def add_image(options: argparse.Namespace) -> int:
    """Make an image of busybox and some files, which all labs can pull at once."""
    registry, _, rest = options.image.partition("/")
    if "." not in registry or ":" not in rest:
        raise LabError("give the image's full name, such as docker.io/library/traefik:v3")
    files = {}
    for argument in options.files:
        source, _, target = argument.partition("=")
        if not Path(source).exists():
            raise LabError(f"{source} does not exist")
        files[target or f"/usr/local/bin/{Path(source).name}"] = Path(source)
    config = {"Entrypoint": [next(iter(files))], "User": options.user}
    add_program_image(options.image, files, config)
    return 0


def _selection(options: argparse.Namespace) -> Selection:
    names = None
    if options.list:
        lines = options.list.read_text().splitlines()
        names = [line.partition("\t")[0] for line in lines if line.startswith("[")]
    group = read_group(options.group) if options.group else SpecGroup()
    default_labels = group.labels if options.list or options.group else Selection().labels
    labels = default_labels if options.labels is None else options.labels
    return Selection(labels, options.focus, options.skip, names, options.one_in, group)


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return int(text)


def _parser() -> argparse.ArgumentParser:
    lab = argparse.ArgumentParser(add_help=False)
    lab.add_argument("--name", default="default", help="labs with different names run side by side")
    specs = argparse.ArgumentParser(add_help=False)
    specs.add_argument("--group", choices=group_names(), help="specs outside of Conformance")
    specs.add_argument("--focus", default="", help="a regular expression for names of specs")
    specs.add_argument("--skip", default="", help="the same for those to leave out")
    specs.add_argument("--list", type=Path, help="a file with a name on each line")
    specs.add_argument("--labels", help="Ginkgo's label filter; without --list, Conformance")
    specs.add_argument("--one-in", type=_positive, default=1, metavar="N", help="take a sample")

    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("tools.conformance", None, __doc__, formatter_class=formatter)
    commands = parser.add_subparsers(required=True)
    parsers = {}
    for name, action, parents in (
        ("run", run_specs, [lab, specs]),
        ("list", list_specs, [specs]),
        ("up", start_lab, [lab]),
        ("exec", execute, [lab]),
        ("down", stop_lab, [lab]),
        ("add-image", add_image, []),
    ):
        text = action.__doc__
        parsers[name] = commands.add_parser(name, parents=parents, help=text, description=text)
        parsers[name].set_defaults(action=action)
    add = parsers["run"].add_argument
    add("--processes", type=_positive, default=10, help="specs that run at a time")
    add("--spec-timeout", type=_positive, default=900, metavar="SECONDS", help="for each spec")
    add("--page", type=Path, help="write the result of all conformance specs to this page")
    add = parsers["exec"].add_argument
    add("--node", choices=NODE_NAMES, help="by default the control machine")
    add("command", nargs="+", help="after --")
    add = parsers["add-image"].add_argument
    add("image", help="the full name, such as docker.io/library/traefik:v3")
    add("files", nargs="+", metavar="SOURCE[=TARGET]", help="the first is the entry point")
    add("--user", default="", help="the image's user")
    return parser


def main() -> int:
    """Run a command."""
    options = _parser().parse_args()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    try:
        return int(options.action(options))
    except (LabError, BuildError, OSError) as error:
        print(f"conformance: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 128 + signal.SIGINT


if __name__ == "__main__":
    sys.exit(main())
