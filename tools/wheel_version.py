"""Adds the build time to a wheel's version, so that pip replaces an installed build by a newer one.

    0.2.0.post20261219120000

It is the time of the commit, so that a commit always gives the same version. With changed files, or
outside git, it is the time of the build. Only `make release` leaves it out.
"""

from __future__ import annotations

import base64
import hashlib
import os
import re
import subprocess
import zipfile
from datetime import UTC, datetime
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def build_time() -> str:
    """Return the time of the commit, or the current time outside git or with changed files."""
    if seconds := os.environ.get("SOURCE_DATE_EPOCH"):
        return f"{datetime.fromtimestamp(int(seconds), UTC):%Y%m%d%H%M%S}"
    now = f"{datetime.now(UTC):%Y%m%d%H%M%S}"  # noqa: TID251 - runs without the product
    if _git("status", "--porcelain") != "":
        return now
    seconds = _git("log", "-1", "--format=%ct")
    return f"{datetime.fromtimestamp(int(seconds), UTC):%Y%m%d%H%M%S}" if seconds else now


def _git(*arguments: str) -> str | None:
    """Return what git prints; None without git or a repository."""
    try:
        done = subprocess.run(
            ["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True
        )
    except OSError, subprocess.CalledProcessError:
        return None
    return done.stdout.strip()


def stamp(wheel: Path, time: str | None, compression: int = zipfile.ZIP_DEFLATED) -> Path:
    """Replace a wheel by the same one with the build time in its version, or with no time."""
    distribution, version, tags = wheel.name.split("-", 2)
    stamped = version.partition(".post")[0] + (f".post{time}" if time else "")
    if stamped == version:
        return wheel
    target = wheel.with_name(f"{distribution}-{stamped}-{tags}")
    old, new = (f"{distribution}-{each}.dist-info/" for each in (version, stamped))
    records = []
    with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(target, "w") as result:
        for entry in source.infolist():
            if entry.filename == f"{old}RECORD":
                continue
            content = source.read(entry)
            if entry.filename == f"{old}METADATA":
                content = re.sub(
                    rb"(?m)^Version: .*$", f"Version: {stamped}".encode(), content, count=1
                )
            entry.filename = entry.filename.replace(old, new)
            result.writestr(entry, content, compression, compresslevel=9)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
            records.append(f"{entry.filename},sha256={digest.decode()},{len(content)}\n")
        records.append(f"{new}RECORD,,\n")
        result.writestr(f"{new}RECORD", "".join(records), compression)
    wheel.unlink()
    return target
