"""A service that a shell starts gets as many files as one that systemd starts."""

import subprocess
import sys

PROGRAM = """
import resource
from decube.kit.process.open_files import raise_open_file_limit

resource.setrlimit(resource.RLIMIT_NOFILE, (256, 1000))
raise_open_file_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""


def test_the_soft_limit_rises_up_to_the_hard_one() -> None:
    """An agent with 1,024 files reset the 129th connection of a pod to the API."""
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "1000 1000\n"
