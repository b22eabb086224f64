"""Loads the extension module on a thread that outlives its use.

If the thread that loaded it exits, a later thread crashes at its first call. The likely cause is
mimalloc, which takes the loading thread for the process's main thread.
"""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from importlib import import_module
from typing import Final

_MODULE: Final = "decube._native"


def load_native_module() -> None:
    """Import the extension module on the main thread, or else on one that never exits."""
    if _MODULE not in sys.modules and threading.current_thread() is not threading.main_thread():
        done = threading.Event()
        threading.Thread(target=_load_and_park, args=(done,), name=_MODULE, daemon=True).start()
        done.wait()
    import_module(_MODULE)


def _load_and_park(done: threading.Event) -> None:
    with suppress(Exception):  # The caller's own import raises it again.
        import_module(_MODULE)
    done.set()
    threading.Event().wait()
