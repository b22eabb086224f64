"""Faults of libraries that the lower bounds in `pyproject.toml` exclude."""

import subprocess
import sys

# An annotation is evaluated while the first thread prepares the type. It lets the second one in.
TWO_THREADS = """
import threading, msgspec

def decode():
    print(msgspec.json.decode(b'{"inner": {"number": 1}}', type=Status).inner.number)

def interrupted():
    if second.ident is None:
        second.start()
        second.join(0.5)
    return int

class Inner(msgspec.Struct):
    number: "interrupted()"

class Status(msgspec.Struct):
    inner: Inner

second = threading.Thread(target=decode)
decode()
"""


def test_two_threads_decode_a_new_type() -> None:
    """With msgspec 0.22, a server crashed when it first asked several managers for their status."""
    done = subprocess.run([sys.executable, "-c", TWO_THREADS], capture_output=True, check=False)
    assert (done.returncode, done.stdout.count(b"1")) == (0, 2), done.stderr
