"""`decube access can-i`, `who-can`, `grant` and `revoke`."""

from typing import Annotated, Any, Final
from urllib.parse import quote

from cyclopts import Parameter

from decube.cli.access.actions import CAN_I, query_of
from decube.cli.failures import exit_code_of, report
from decube.cli.options import Node, Output
from decube.cli.output import OutputFormat, print_line, print_object
from decube.cli.table import print_table
from decube.client.routes import ACCESS
from decube.kit.errors import Denied, Invalid

Namespace = Annotated[
    str | None,
    Parameter(name=["--namespace", "-n"], help="By default the one of the resource, or default."),
]
GrantNamespace = Annotated[
    str, Parameter(name=["--namespace", "-n"], help="Only there; by default in all namespaces.")
]
ToUser = Annotated[str, Parameter(help="The user.")]
ToGroup = Annotated[str, Parameter(help="The group, instead of a user.")]
_DENIED: Final = exit_code_of(Denied(""))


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
    node: Node = Node(),
    output: Output = "table",
) -> int:
    """Check whether you may do something. Exit code 0 if you may, else 11.

    For example:

        decube access can-i create pods -n web
        decube access can-i delete snapshots --as ada
        decube access can-i --list
    """
    about = {"user": as_user, "group": ",".join(as_group)}
    about = {key: value for key, value in about.items() if value}
    client = node.client()
    if list_all:
        if verb:
            raise Invalid("give either an action or --list", field="list")
        where = {"namespace": "default" if namespace is None else namespace}
        rules = client.call("GET", f"{ACCESS}/rules", query={**where, **about})["rules"]
        _print_rules(rules, output)
        return 0
    if not verb or not resource:
        raise Invalid("name a verb and a resource, as in `can-i create pods`", field="verb")
    wanted = query_of(verb, resource, name, namespace)
    decision = client.call("GET", CAN_I, query={**wanted, **about})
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
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """List the users and groups that may do something.

    For example:

        decube access who-can delete pods -n web
        decube access who-can create snapshots/restore
    """
    wanted = query_of(verb, resource, name, namespace)
    found = node.client().call("GET", f"{ACCESS}/who-can", query=wanted)["subjects"]
    if output in ("json", "yaml"):
        print_object({"subjects": found, "count": len(found)}, output)
    elif output == "name":
        for one in dict.fromkeys(f"{one['kind'].lower()}/{one['name']}" for one in found):
            print_line(one)
    else:
        columns = ("KIND", "NAME", "ROLE", "BINDING", "NAMESPACE")
        keys = ("kind", "name", "role", "binding", "namespace")
        print_table(columns, [tuple(one[key] or "-" for key in keys) for one in found])


def grant(
    role: str,
    /,
    *,
    user: ToUser = "",
    group: ToGroup = "",
    namespace: GrantNamespace = "",
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Give a role to a user or a group: view, edit, admin, cluster-admin or your own.

    You can only grant what you may do yourself.

    For example:

        decube access grant edit --user ada
        decube access grant view --group developers -n web
    """
    client = node.client()
    client.call("PUT", _grants(namespace), query=_subject(role, user, group))
    _print_change(role, user, group, namespace, "granted", output)


def revoke(
    role: str,
    /,
    *,
    user: ToUser = "",
    group: ToGroup = "",
    namespace: GrantNamespace = "",
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Take a role from a user or a group.

    Without --namespace, roles that were granted in single namespaces stay.

    For example:

        decube access revoke edit --user ada
        decube access revoke view --group developers -n web
    """
    client = node.client()
    done = client.call("DELETE", _grants(namespace), query=_subject(role, user, group))
    verb = "revoked" if done["revoked"] else "was not granted"
    _print_change(role, user, group, namespace, verb, output)


def _grants(namespace: str) -> str:
    return (
        f"{ACCESS}/namespaces/{quote(namespace, safe='')}/grants"
        if namespace
        else f"{ACCESS}/grants"
    )


def _subject(role: str, user: str, group: str) -> dict[str, str]:
    if bool(user) == bool(group):
        raise Invalid("give either --user or --group", field="user")
    return {"role": role, **({"user": user} if user else {"group": group})}


def _print_change(  # noqa: PLR0917 - the fields of a grant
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
        print_object({"rules": rules, "count": len(rules)}, output)
        return
    rows = []
    for rule in rules:
        verbs = ",".join(rule["verbs"])
        rows += [(verbs, url, "-") for url in rule.get("nonResourceURLs", [])]
        for group in rule.get("apiGroups", []):
            end = f".{group}" if group else ""
            names = ",".join(rule.get("resourceNames", [])) or "-"
            rows += [(verbs, f"{one}{end}", names) for one in rule.get("resources", [])]
    print_table(("VERBS", "RESOURCE", "ONLY"), rows)
