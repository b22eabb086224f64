"""The commands of `decube`. Only the one that is called is imported."""

from collections.abc import Iterable, Mapping
from typing import Final

from cyclopts import App, Parameter

from decube.cli.parsing.groups import add_groups
from decube.cli.parsing.values import format_default, prepare_conversion, validate_utf8

_COMMANDS: Final = {
    "Get started": {
        "dev": (
            "dev.commands",
            "Start a whole cluster on this machine, to try DeCube or to test with it.",
        ),
        "install": (
            "installation.install",
            "Install a cluster on this machine, as services of systemd.",
        ),
        "join": ("installation.join", "Add this machine to a cluster, as services of systemd."),
        "up": ("server.up", "Start a server and run it until SIGTERM or Ctrl-C."),
        "status": ("server.status", "Show the health of a server, and the state of all its parts."),
        "kubeconfig": (
            "orchestrator.kubeconfig",
            "Show the kubeconfig with which kubectl reaches the orchestrator as you.",
        ),
    },
    "Run applications": {
        "deploy": (
            "applications.deploy",
            "Run the Compose file or the Dockerfile of this directory in the cluster.",
        ),
        "apps": ("applications.commands", "Show, roll back and remove deployed applications."),
        "apply": (
            "orchestrator.apply",
            "Create the objects and jobs of files, or change them to match.",
        ),
        "diff": (
            "orchestrator.diff:app",
            "Show what `decube apply` would change. Exit code 1 if there are differences.",
        ),
        "plan": (
            "plans.command",
            "Show what changes would do to the cluster, without making them.",
        ),
        "run": ("orchestrator.run", "Run an image in a pod, or in several with --replicas."),
        "scale": (
            "orchestrator.scale",
            "Change the number of pods of deployments, replica sets or stateful sets.",
        ),
        "rollout": ("orchestrator.rollout", "Watch, restart and undo rollouts."),
        "wait": (
            "orchestrator.wait",
            "Wait until objects meet a condition, by default for at most 30 seconds.",
        ),
        "delete": (
            "orchestrator.delete",
            "Delete objects, and wait until they are gone, for at most 10 minutes.",
        ),
        "images": ("images", "Store images in the cluster, without a registry."),
        "backups": (
            "backups.commands",
            "Back up and restore namespaces with the files of their volumes.",
        ),
        "addons": ("addons.commands", "Install components such as an ingress controller."),
        "https": ("https.commands", "Get certificates for Ingresses, and publish the web page."),
    },
    "Inspect and debug": {
        "get": ("orchestrator.get", "Show objects of the orchestrator, like `kubectl get`."),
        "describe": ("orchestrator.describe", "Show objects in detail, with their events."),
        "why": (
            "orchestrator.why",
            "Find the root cause of an object's problem, and the next step.",
        ),
        "logs": (
            "orchestrator.logs",
            "Print the output of a pod's container, like `kubectl logs`.",
        ),
        "exec": (
            "orchestrator.execute",
            "Run a command in a pod's container, and exit with its exit code.",
        ),
        "port-forward": (
            "orchestrator.port_forward",
            "Forward local ports to a pod, until Ctrl-C.",
        ),
        "events": ("orchestrator.events", "Show the events of the last hour, the newest last."),
        "history": (
            "orchestrator.history",
            "Show what changed in an object or a namespace, and revert it.",
        ),
        "top": (
            "orchestrator.top",
            "Show the live state of a server: its store, nodes, pods, runs and problems.",
        ),
        "doctor": (
            "doctor.commands",
            "Find what is wrong with this machine and its cluster, and how to fix it.",
        ),
    },
    "Automate": {
        "jobs": (
            "jobs.commands",
            "Publish commands and images as jobs, and run them on executors.",
        ),
        "executor": ("executor.commands", "Run jobs on this machine for a server."),
        "leases": (
            "leases.commands",
            "Hold a name for a limited time, as a lock between machines.",
        ),
    },
    "Manage machines": {
        "nodes": ("agent.nodes", "List the machines of the cluster, add and retire them."),
        "drain": ("orchestrator.drain", "Cordon a node and evict its pods."),
        "volumes": ("orchestrator.volumes", "Manage the volumes on the disks of nodes."),
        "agent": ("agent.commands", "Run pods as containers on this machine."),
        "simulate": ("orchestrator.simulate", "Try the orchestrator without machines."),
    },
    "Operate servers": {
        "health": (
            "server.health",
            "Check the server on this machine. Exit 0 if it is healthy, else 7.",
        ),
        "config": ("server.config", "Show, check and explain the settings."),
        "upgrade": (
            "installation.upgrade",
            "Upgrade this machine without stopping its containers and jobs.",
        ),
        "alerts": ("alerts.commands", "Send problems to mail, chat and webhooks."),
        "snapshots": ("snapshots.commands", "Create, check and restore snapshots."),
        "replication": ("server.replication", "Show and change which server is the primary."),
        "cluster": (
            "cluster.commands",
            "Run and repair the etcd cluster that holds the data of several servers.",
        ),
        "kv": ("kv.commands", "Read and write the store over the etcd API."),
        "store": ("store.commands", "Read and repair a store without a server."),
        "uninstall": (
            "installation.uninstall",
            "Remove DeCube's services, pods and programs from this machine.",
        ),
    },
    "Control access": {
        "login": (
            "access.login:login_app",
            "Verify a token and save it for this server. All commands then use it.",
        ),
        "logout": (
            "access.login:logout_app",
            "Delete the saved token and login for this server. The token itself stays valid.",
        ),
        "whoami": (
            "access.login:whoami_app",
            "Show your user name and groups, as the server sees them.",
        ),
        "access": ("access.commands", "Control who may do what on a server."),
        "teams": (
            "teams.commands",
            "Give teams namespaces with limits of their own.",
        ),
        "certs": ("server.certs", "Create and inspect certificates for TLS."),
        "keyring": ("server.keyring", "Show and replace the CAs and keys of the cluster."),
        "cluster-secret": (
            "server.cluster_secret",
            "Save, show and rotate the one secret that restores and other servers need.",
        ),
    },
    "This program": {
        "manual": ("manual.commands", "Read and search the manual."),
        "completion": ("completion", "Print or install shell completion."),
        "version": ("server.version", "Print the version."),
    },
    "Migration and compatibility": {
        "migrate": (
            "migrate.commands",
            "Move in from a Kubernetes cluster, or move an etcd while clients write.",
        ),
        "export": (
            "migrate.export",
            "Write the objects of a cluster as manifests for any Kubernetes cluster.",
        ),
        "pods": ("pods.commands", "Create, read, change and watch pods as flat records."),
    },
}
"""The commands by task, in the order of the help and the manual.

Each has its module, the name of its `App` there unless that is `app`, and the first paragraph of
its help. A test compares these summaries with the commands.
"""
SUMMARIES: Final = {name: entry[1] for group in _COMMANDS.values() for name, entry in group.items()}
_TARGETS: Final = {name: entry[0] for group in _COMMANDS.values() for name, entry in group.items()}

_DAILY_COMMANDS: Final[Mapping[str, Iterable[str]]] = {
    "Get started": ("dev", "install", "login", "status"),
    "Run applications": ("deploy", "apps", "apply", "backups", "jobs"),
    "Inspect and debug": ("get", "logs", "exec", "why", "doctor", "manual"),
}
"""What `decube --help` shows."""

_HELP: Final = """A small cluster for containers and automation, in one program.

DeCube runs applications from Compose files or Kubernetes manifests, and jobs on
demand or on a schedule. kubectl, Helm and etcd's clients work with it.

For example:

    decube dev --demo                try a whole cluster on this machine
    decube deploy                    run the Compose file of this directory
    decube get pods                  see what runs
    decube jobs run backup --wait    run a job, and show its output
    decube status                    check all parts of the server

`decube --help --all` lists all commands, such as those for machines and access.
`decube COMMAND --help` explains a command, with examples. `decube manual` has
the guides.
"""


def create_app(*, summaries_only: bool = False, daily_only: bool = False) -> App:
    """Return the command `decube`.

    With `summaries_only`, help and errors can list its commands without importing all of them.
    With `daily_only`, it has only those that `decube --help` shows.
    """
    root = App(
        name="decube",
        help=_HELP,
        default_parameter=Parameter(show_default=format_default, validator=validate_utf8),
        config=prepare_conversion,
        help_format="plaintext",
        version_flags=[],
    )
    for flag in root.help_flags:
        root[flag].show = False  # it would be alone in a group "Commands"
    groups = {
        title: {
            name: App(help=SUMMARIES[name], version_flags=[]) if summaries_only else _TARGETS[name]
            for name in names
        }
        for title, names in (_DAILY_COMMANDS if daily_only else _COMMANDS).items()
    }
    add_groups(root, "decube.cli", groups)
    return root


app = create_app()
