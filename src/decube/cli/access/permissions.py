"""`decube access can-i`, `who-can`, `grant` and `revoke`."""

from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.access.actions import access_review_query
from decube.cli.access.lookups import is_namespace_missing, warn_about_kubeconfig
from decube.cli.access.root_grants import confirm_grant, grants_route
from decube.cli.options import Output, Server
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.errors import exit_code_for_error, report
from decube.cli.terminal.output import OutputFormat, print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.client.routes import ACCESS
from decube.kit.errors import Denied, Invalid

Namespace = Annotated[
    str | None,
    Parameter(name=["--namespace", "-n"], help="For a namespaced resource; usually default."),
    ALLOW_EMPTY,
]
GrantNamespace = Annotated[
    str,
    Parameter(
        name=["--namespace", "-n"],
        help="Only there; by default in all namespaces.",
    ),
]
ToUser = Annotated[str, Parameter(help="The user.")]
ToGroup = Annotated[str, Parameter(help="The group, instead of a user.")]
_DENIED: Final = exit_code_for_error(Denied(""))
CAN_I: Final = f"{ACCESS}/can-i"


def can_i(
    verb: str = "",
    resource: str = "",
    name: str = "",
    /,
    *,
    list_all: Annotated[
        bool, Parameter(name="--list", negative=(), help="List everything that is allowed.")
    ] = False,
    as_user: Annotated[str, Parameter(name="--as", help="Ask for another user.")] = "",
    as_group: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="A group of that user; can be repeated."),
    ] = (),
    namespace: Namespace = None,
    server: Server = Server(),
    output: Output = "table",
) -> int:
    """Check whether you are allowed an action. Exit code 0 if you are, else 11.

    For example:

        decube access can-i create pods -n web
        decube access can-i delete snapshots --as ada
        decube access can-i --list
    """
    subject = {"user": as_user, "group": ",".join(as_group)}
    subject = {key: value for key, value in subject.items() if value}
    client = server.client()
    if not subject:
        warn_about_kubeconfig(server)
    if list_all:
        if verb:
            raise Invalid("give either an action or --list", field="list")
        where = {"namespace": "default" if namespace is None else namespace}
        rules = client.call("GET", f"{ACCESS}/rules", query={**where, **subject})["rules"]
        _print_rules(rules, output)
        return 0
    if not verb or not resource:
        raise Invalid("name a verb and a resource, as in `can-i create pods`", field="verb")
    action = access_review_query(verb, resource, name, namespace, server)
    decision = client.call("GET", CAN_I, query={**action, **subject})
    if output in ("json", "yaml"):
        print_object(decision, output)
    else:
        print_line("yes" if decision["allowed"] else "no")
        if not decision["allowed"]:
            report(decision["reason"])
    return 0 if decision["allowed"] else _DENIED


def who_can(
    verb: str,
    resource: str,
    name: str = "",
    /,
    *,
    namespace: Namespace = None,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """List the users and groups that are allowed an action.

    For example:

        decube access who-can delete pods -n web
        decube access who-can create snapshots/restore
    """
    action = access_review_query(verb, resource, name, namespace, server)
    subjects = server.client().call("GET", f"{ACCESS}/who-can", query=action)["subjects"]
    if output in ("json", "yaml"):
        print_list("subjects", subjects, output)
        return
    for entry in subjects:
        if account_namespace := entry.get("subject_namespace"):
            entry["name"] = f"{account_namespace}:{entry['name']}"
    if output == "name":
        for label in dict.fromkeys(
            f"{entry['kind'].lower()}/{entry['name']}" for entry in subjects
        ):
            print_line(label)
    else:
        columns = ("KIND", "NAME", "ROLE", "BINDING", "NAMESPACE")
        keys = ("kind", "name", "role", "binding", "namespace")
        print_table(columns, [tuple(entry[key] or "-" for key in keys) for entry in subjects])


def grant(
    role: str,
    /,
    *,
    user: ToUser = "",
    group: ToGroup = "",
    namespace: GrantNamespace = "",
    yes: Yes = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Grant a role to a user or a group: view, edit, admin, cluster-admin or your own.

    You can only grant permissions that you have yourself. If the role amounts to root on
    the nodes, as edit does outside the namespaces of `decube teams`, it asks first on a
    terminal, and else warns.

    For example:

        decube access grant edit --user ada
        decube access grant view --group developers -n web
    """
    client, query = server.client(), _grant_query(role, user, group)
    has_asked = not yes and confirm_grant(client, role, namespace, user or f"the group {group}")
    response = client.call("PUT", grants_route(namespace), query=query)
    _print_grant_change(role, user, group, namespace, "granted", output)
    if not has_asked and (way := response.get("root_on_nodes")):
        report(
            f"warning: this role amounts to root on the nodes: {escape_controls(way)}",
            "`decube teams apply` makes a namespace in which edit and admin do not",
        )
    if namespace and is_namespace_missing(server, namespace):
        report(
            f"warning: namespace {namespace} does not exist; the grant applies once it is created",
            "if the name is wrong, run `decube access revoke` with the same arguments",
        )


def revoke(
    role: str,
    /,
    *,
    user: ToUser = "",
    group: ToGroup = "",
    namespace: GrantNamespace = "",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Revoke a role from a user or a group.

    Without --namespace, roles that were granted in single namespaces stay.

    For example:

        decube access revoke edit --user ada
        decube access revoke view --group developers -n web
    """
    client = server.client()
    response = client.call("DELETE", grants_route(namespace), query=_grant_query(role, user, group))
    verb = "revoked" if response["revoked"] else "was not granted"
    _print_grant_change(role, user, group, namespace, verb, output)
    if not response["revoked"] and not namespace and output == "table":
        report("grants in single namespaces stay: revoke them with --namespace")


def _grant_query(role: str, user: str, group: str) -> dict[str, str]:
    if bool(user) == bool(group):
        raise Invalid("give either --user or --group", field="user")
    return {"role": role, **({"user": user} if user else {"group": group})}


def _print_grant_change(  # noqa: PLR0917 - the fields of a grant
    role: str, user: str, group: str, namespace: str, verb: str, output: OutputFormat
) -> None:
    subject = f"user/{user}" if user else f"group/{group}"
    if output in ("json", "yaml"):
        fields = {"role": role, "subject": subject, "namespace": namespace}
        print_object({**fields, "result": verb}, output)
    elif output == "name":
        print_line(subject)
    else:
        where = f" in {namespace}" if namespace else ""
        print_line(f"role/{role} {verb} {'from' if verb == 'revoked' else 'to'} {subject}{where}")


def _print_rules(rules: list[dict[str, Any]], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_list("rules", rules, output)
        return
    rows = []
    for rule in rules:
        verbs = ",".join(rule["verbs"])
        rows += [(verbs, url, "-") for url in rule.get("nonResourceURLs", [])]
        for group in rule.get("apiGroups", []):
            suffix = f".{group}" if group else ""
            names = ",".join(rule.get("resourceNames", [])) or "-"
            rows += [
                (verbs, f"{resource}{suffix}", names) for resource in rule.get("resources", [])
            ]
    print_table(("VERBS", "RESOURCE", "ONLY"), rows)
