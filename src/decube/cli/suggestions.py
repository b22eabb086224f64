"""Suggests what to type instead of an unknown command."""

from collections.abc import Collection, Sequence
from typing import Final

from decube.kit.text import closest_match

_KUBECTL_COMMANDS: Final = frozenset(
    {"annotate", "api-resources", "attach", "autoscale", "debug", "edit", "explain"}
    | {"expose", "label", "patch", "proxy", "replace", "set", "taint"}
)
"""The commands of kubectl that DeCube lacks."""
_SYNONYMS: Final = {
    **dict.fromkeys(("start", "serve", "server"), "up"),
    **dict.fromkeys(("ps", "ls", "list"), "get pods"),
    **dict.fromkeys(("create", "deploy"), "apply -f FILE"),
    **dict.fromkeys(("rm", "remove"), "delete"),
    **dict.fromkeys(("info", "cluster-info"), "status"),
    **dict.fromkeys(("shell", "ssh"), "exec -it POD -- sh"),
    **dict.fromkeys(("schedule", "schedules", "cron"), "jobs schedule"),
    **dict.fromkeys(("trigger", "triggers", "webhook", "webhooks"), "jobs triggers"),
    **dict.fromkeys(("workflow", "workflows", "pipeline", "pipelines"), "jobs"),
    **dict.fromkeys(("token", "tokens"), "access tokens"),
    **dict.fromkeys(("docs", "doc", "man", "guide"), "manual"),
    "backup": "snapshots create",
    "restore": "snapshots restore",
    "runs": "jobs runs",
    "cordon": "drain NODE",
    "uncordon": "drain --undo NODE",
    "etcd": "kv",
    "port": "port-forward",
}
"""What other programs call a top-level command, and subcommands without their group."""
_VERB_SYNONYMS: Final = (
    ("list", "ls", "get"),
    ("delete", "remove", "del", "rm", "revoke"),
    ("get", "describe", "show", "status"),
    ("create", "add", "new", "set"),
)
_SIMILARITY_MIN: Final = 0.65


def suggest_command(group: Sequence[str], word: str, commands: Collection[str]) -> str:
    """Return a hint for an unknown word after the words `group`, or "" if nothing is similar."""
    word = word.lower()
    if not group and word == "cp":
        return "`decube apps cp` copies the files of a service; for other pods, use kubectl cp"
    if not group and word in _KUBECTL_COMMANDS:
        return f'use kubectl {word}, after eval "$(decube kubeconfig)"'
    if list(group) == ["nodes"] and word in ("cordon", "uncordon"):
        group = ()
    synonyms = [_SYNONYMS[word]] if not group and word in _SYNONYMS else []
    verbs = [verb for verbs in _VERB_SYNONYMS if word in verbs for verb in verbs]
    completions = (command for command in commands if len(word) > 1 and command.startswith(word))
    command = (
        next(iter(synonyms), "")
        or next((verb for verb in verbs if verb in commands), "")
        or closest_match(word, commands, _SIMILARITY_MIN)
        or next(completions, "")
    )
    return f"did you mean `{' '.join(['decube', *group, command])}`?" if command else ""
