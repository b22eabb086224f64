"""Runs the tests and guides of released commits against today's product.

    python -m tools.compat
    python -m tools.compat --quick
    python -m tools.compat --release 039e062e integration/cli integration/tour/test_readme.py

Exits with 1 if a failure is not listed or a listed test passes, and with 2 if it cannot run.
"""

from __future__ import annotations

import argparse
import os
import sys
import textwrap

from tools.compat import running, tree
from tools.compat.lists import Selection, read_listed, read_selection
from tools.compat.verdict import Verdict, file_of, format_table, judge


def parse_arguments(releases: list[str]) -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.compat",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("tests", nargs="*", help="folders or files below the release's tests/")
    add("--release", action="append", choices=releases, help="the default is all")
    add("--quick", action="store_true", help="only the part of the gate; implies --once")
    add("--once", action="store_true", help="give unexpected failures no second try")
    add("--resume", action="store_true", help="keep earlier results that were as expected")
    add("--report", action="store_true", help="run nothing, and judge the earlier results")
    add("--processes", type=int, default=2 * (os.cpu_count() or 1), help="default: 2 per core")
    arguments = parser.parse_args()
    arguments.release = arguments.release or releases
    arguments.tests = [test.removeprefix("tests/") for test in arguments.tests]
    return arguments


def check_release(release: str, selection: Selection, arguments: argparse.Namespace) -> Verdict:
    """Run the selected tests of one release, and judge them."""
    directory = tree.prepare(release)
    prefixes = arguments.tests or (selection.quick[release] if arguments.quick else [])
    files = selection.files(directory, prefixes)
    listed = read_listed(release)

    def judge_results() -> Verdict:
        results = [r for r in running.read_results(release).values() if file_of(r.test) in files]
        return judge(results, listed, files, allows_skips=os.getenv("TEST_REQUIRE_TOOLS") != "1")

    if arguments.report or not files:
        return judge_results()
    print(f"{release}: {len(files)} files")
    running.forget_results(release, judge_results().problems if arguments.resume else files)
    done = running.read_results(release)
    rules = selection.excluded
    running.run_tests(directory, files, excluded=rules, processes=arguments.processes, done=done)
    results = running.read_results(release)
    again = [t for t in judge_results().problems if t in results and results[t].outcome == "failed"]
    if again and not (arguments.once or arguments.quick):
        # Old tests keep their races, and some of them look at how the process was started.
        print(f"{release}: a second try, alone and without forked starts, for:", *again, sep="\n  ")
        again_files = sorted(set(map(file_of, again)))
        running.run_tests(
            directory, again_files, excluded=rules, processes=1, only=again, is_cold=True
        )
    return judge_results()


def main() -> int:
    """Return the exit code."""
    selection = read_selection()
    arguments = parse_arguments(list(selection.quick))
    try:
        for release in arguments.release:
            tree.require_history(release)
        verdicts = {name: check_release(name, selection, arguments) for name in arguments.release}
    except (tree.MissingHistoryError, running.RunError) as error:
        print(f"test-compat: {error}", file=sys.stderr)
        return 2
    for release, verdict in verdicts.items():
        for test, problem in verdict.problems.items():
            print(f"\n{release} {test}\n{textwrap.indent(problem, '    ')}")
    print(f"\n{format_table(verdicts)}")
    if not any(verdict.counts.total() for verdict in verdicts.values()):
        print("test-compat: no selected test matches", file=sys.stderr)
        return 2
    return int(any(verdict.problems for verdict in verdicts.values()))


if __name__ == "__main__":
    sys.exit(main())
