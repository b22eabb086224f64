"""The main process of `decube dev`: starts a cluster, waits for the end, and removes it."""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Final

from decube.cli.dev.banner import describe_cluster, format_dev_banner
from decube.cli.dev.cluster import DevCluster
from decube.cli.dev.directory import claim_directory, default_directory, temporary_directory
from decube.cli.dev.options import DevOptions
from decube.cli.dev.processes import Child, Interrupted, Signals, block_signals, unblock_signals
from decube.cli.dev.real_node import RUNTIME_DIRECTORY
from decube.cli.dev.server import clear_settings_from_environment, load_assignments, plan_server
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import as_json, print_line, print_object
from decube.cli.terminal.user_command import cannot_run_error, require_executable
from decube.kit.banner import own_program
from decube.kit.errors import Unavailable
from decube.kit.process.subprocesses import parent_death_signal
from decube.kit.release import user_environment

_SIGNALLED: Final = 128
_SI_KERNEL: Final = 0x80
_CREDENTIALS: Final = frozenset({"DECUBE_TOKEN", "DECUBE_CACERT", "DECUBE_CERT", "DECUBE_KEY"})
"""These would be for another server."""


def run_dev(options: DevOptions) -> int:
    """Run a cluster until a signal or the end of the command. Raises `DecubeError`."""
    environment = user_environment()
    path = environment.get("PATH", os.defpath)
    if shutil.which("decube", path=path) is None:
        environment["PATH"] = path = f"{path}:{own_program().parent}"
        # The executor passes this one on to jobs.
        os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:{own_program().parent}"
    if options.command:
        require_executable(options.command[0], path)
    clear_settings_from_environment()
    with block_signals() as signals, ExitStack() as resources:
        try:
            cluster = _start_cluster(options, signals, resources, environment)
            if options.command:
                return _run_command(cluster, signals, environment)
            while True:
                cluster.require_running()
                signals.pause()
        except Interrupted as interruption:
            # A command that never ran has not succeeded.
            return _SIGNALLED + interruption.signal_number if options.command else 0


def _start_cluster(
    options: DevOptions, signals: Signals, resources: ExitStack, environment: Mapping[str, str]
) -> DevCluster:
    """Start the cluster with its demo, and announce it."""
    settings = load_assignments(options.assignments)
    if os.geteuid() == 0 and RUNTIME_DIRECTORY.exists():
        _repair_killed_node()  # First, because it reads files of the killed cluster.
    directory = resources.enter_context(_claim_directory(options, signals))
    plan = plan_server(options, settings)  # Only now has a killed cluster closed its ports.
    cluster = DevCluster(options, directory, signals, resources)
    cluster.start(plan)
    demo_url = ""
    if options.has_demo:
        from decube.cli.dev.demo import install_demo

        demo_url = install_demo(cluster)
    if options.output == "json":
        print_line(as_json(describe_cluster(cluster)))  # On one line, for a program that waits.
    elif options.output == "yaml":
        print_object(describe_cluster(cluster), options.output)
    elif not options.command:
        print_line(format_dev_banner(cluster, plan.note, demo_url, environment))
    return cluster


def _claim_directory(options: DevOptions, signals: Signals) -> AbstractContextManager[Path]:
    if options.is_temporary:
        return temporary_directory(signals.pause)
    if options.data_dir is not None:
        path = options.data_dir.absolute()
        return claim_directory(path, signals.pause, is_kept=True)
    return claim_directory(default_directory(os.environ), signals.pause, is_kept=False)


def _repair_killed_node() -> None:
    def repair() -> None:
        from decube.cli.dev.isolated_node import repair_killed_node

        repair_killed_node()

    child = Child("repair", repair, Path(os.devnull))
    child.wait()
    if child.exit_code:
        report("cannot remove the pod network of a killed `decube dev`", "the next start retries")


def _run_command(cluster: DevCluster, signals: Signals, environment: Mapping[str, str]) -> int:
    """Run the user's command, and return its exit code. Raises `CommandNotRunnable`."""
    follow_parent = parent_death_signal(signal.SIGTERM)

    def prepare() -> None:
        if follow_parent is not None:
            follow_parent()
        unblock_signals()

    arguments = cluster.options.command
    try:
        process = subprocess.Popen(  # noqa: S603 - the user's own command
            arguments,
            env=_command_environment(cluster, environment),
            close_fds=False,  # It inherits what the user has opened, such as the jobserver of make.
            preexec_fn=prepare,  # noqa: PLW1509 - it only calls the system
        )
    except OSError as error:
        raise cannot_run_error(arguments[0], error) from error
    is_cluster_running = True
    while (code := process.poll()) is None:
        try:
            if is_cluster_running:
                cluster.require_running()
        except Unavailable as error:
            is_cluster_running = False
            report_error(error)  # The command decides what that means for its result.
        received = signals.wait()
        if received is not None and not _is_from_keyboard(received):
            process.send_signal(received.si_signo)
    return code if code >= 0 else _SIGNALLED - code


def _is_from_keyboard(received: signal.struct_siginfo) -> bool:
    """Return whether a terminal has sent a signal, which the command then has received too."""
    return received.si_code == _SI_KERNEL and received.si_signo != signal.SIGHUP


def _command_environment(cluster: DevCluster, environment: Mapping[str, str]) -> dict[str, str]:
    variables = {name: value for name, value in environment.items() if name not in _CREDENTIALS}
    return variables | describe_cluster(cluster)["environment"]
