"""Keeps the secrets of a job out of the termination message that carries its outputs. No I/O.

Whoever may read a pod sees that message. So a job with secrets writes its outputs to a volume. A
sidecar of the same image waits until the kubelet stops it after the job, and then copies them into
its own message, with a numbered mark in the place of each secret. The supervisor puts the secrets
back, so that the executor masks and reports the outputs as on any other runtime.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Final

from decube.jobs.executor.runtimes.kubernetes_command import command_for_kubelet

if TYPE_CHECKING:
    from collections.abc import Iterable

SIDECAR: Final = "outputs"
PATTERNS_KEY: Final = "DECUBE_MASKED"
"""The key in the attempt's Secret with the texts to mask, one in each line."""
MESSAGE_BYTES_MAX: Final = 4096
"""The kubelet cuts a termination message to this size."""
TOO_LARGE_EXIT_CODE: Final = 3
_PATTERNS_PATH: Final = "/run/decube-masked"
_SHELL: Final = "/bin/sh"
_STOP_SIGNALS: Final = "HUP INT QUIT TERM USR1 USR2 WINCH 37"
"""An image chooses its own: PostgreSQL's has INT, nginx's QUIT, and systemd's SIGRTMIN+3."""
# It needs only a POSIX shell and `sleep`. Its arguments: outputs, patterns, message.
# In a trap, a bare `exit` would return the status of the interrupted `wait`.
SCRIPT: Final = f"""
copy() {{
  text=
  while IFS= read -r line || [ -n "$line" ]; do
    text="$text$line
"
    [ ${{#text}} -lt {MESSAGE_BYTES_MAX} ] || exit {TOO_LARGE_EXIT_CODE}
  done <"$1"
  number=0
  while IFS= read -r secret; do
    rest=$text text=
    while case $rest in *"$secret"*) true ;; *) false ;; esac; do
      text="$text${{rest%%"$secret"*}}[masked $number]"
      rest=${{rest#*"$secret"}}
    done
    text=$text$rest number=$((number + 1))
  done <"$2"
  printf %s "$text" >"$3"
  exit $?
}}
trap 'copy "$@"' {_STOP_SIGNALS}
umask 0
: >>"$1"
while sleep 3600 & wait $!; do :; done
"""


class MaskedOutputs:
    """The parts of a pod that mask the file `path`. `secrets` are those of a `StartRequest`."""

    def __init__(self, path: str, secrets: Iterable[str]) -> None:
        self._path = path
        # The lines of a longer secret are among the encodings too.
        usable = (
            secret.encode("latin-1")
            for secret in secrets
            if len(secret) < MESSAGE_BYTES_MAX and "\n" not in secret and "\0" not in secret
        )
        self._patterns = sorted(usable, key=len, reverse=True)

    def patterns(self) -> bytes:
        """Return the value for `PATTERNS_KEY`."""
        return b"".join(pattern + b"\n" for pattern in self._patterns)

    def add_to(self, pod: dict[str, Any], secret: str) -> None:
        """Add the sidecar and its volumes to the spec of a pod, whose Secret has this name."""
        job = pod["containers"][0]
        shared = {"name": "outputs", "mountPath": str(PurePath(self._path).parent)}
        source = {"secretName": secret, "items": [{"key": PATTERNS_KEY, "path": PATTERNS_KEY}]}
        pod.setdefault("volumes", []).extend(
            ({"name": "outputs", "emptyDir": {}}, {"name": "masked", "secret": source})
        )
        job.setdefault("volumeMounts", []).append(shared)
        job.setdefault("env", []).append({"name": PATTERNS_KEY, "value": ""})  # hides `envFrom`
        arguments = (self._path, f"{_PATTERNS_PATH}/{PATTERNS_KEY}", "/dev/termination-log")
        # A quota can demand the limits that the job has.
        limits = {"memory": "64Mi", "cpu": "100m"}
        sidecar = {
            "name": SIDECAR,
            "image": job["image"],
            "restartPolicy": "Always",
            "command": command_for_kubelet((_SHELL, "-c", SCRIPT, _SHELL, *arguments)),
            "volumeMounts": [shared, {"name": "masked", "mountPath": _PATTERNS_PATH}],
            "resources": {"limits": {name: limits[name] for name in job["resources"]["limits"]}},
            "securityContext": job.get("securityContext", {}),
            # The job must not end before the trap is set.
            "startupProbe": {
                "exec": {"command": [_SHELL, "-c", f"[ -e {self._path} ]"]},
                "periodSeconds": 1,
                "timeoutSeconds": 10,
                "failureThreshold": 60,
            },
        }
        pod["initContainers"] = [sidecar]

    def restore(self, message: bytes) -> bytes:
        """Return what the job has written. A later pattern can have matched in an earlier mark."""
        for number, pattern in reversed(list(enumerate(self._patterns))):
            message = message.replace(b"[masked %d]" % number, pattern)
        return message
