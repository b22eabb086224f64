"""The plans of `decube install` and `decube join`. Planning checks everything, and changes nothing.

Both put the same things on the machine. They differ in the order of two steps: the first server
starts and then joins itself, while any other machine joins and then starts.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.agent.bootstrap import has_kubeconfig_server_address, set_kubeconfig_server_address
from decube.client.join import INVITATION_HINT, parse_server_address, pinned_fingerprint
from decube.installation import releases, server_data, services
from decube.installation.checks import Finding, check_machine, reject_problems
from decube.installation.command_links import needed_links
from decube.installation.configuration import resolve_settings
from decube.installation.credentials import Credentials, create_invitation
from decube.installation.identity import describe_installation
from decube.installation.layout import CONTAINERD_UNIT, JOB_USER, SERVER_USER, UNITS
from decube.installation.moving import check_move, fetch_rest_urls, move_step, replace_url_host
from decube.installation.release_keys import parse_cluster_keys, release_key_steps
from decube.installation.runtime import runtime_steps
from decube.installation.server_list import has_server_list, prepare_first_server, read_server_state
from decube.installation.steps import Step, directory_step, link_step, service_steps, write_file
from decube.installation.updater.setup import updater_steps
from decube.installation.users import user_steps
from decube.kit.errors import Invalid, Unauthenticated
from decube.kit.net.local_addresses import default_route_host, source_for_server
from decube.kit.presence import directory_exists, path_exists
from decube.kit.release import running_release
from decube.kit.text import join_abbreviated
from decube.model.joining import Server

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.config.secret_file import SecretLines
    from decube.installation.configuration import RawSettings, ServerSettings
    from decube.installation.credentials import Invitation
    from decube.installation.identity import Identity
    from decube.installation.layout import Installation, Layout
    from decube.installation.server_data import Restore
    from decube.model.joining import JoinResponse, Role

_NAMES_MAX: Final = 5
_OWN_TOKEN_TTL_S: Final = 600
_MOVES_WITH_INSTALL: Final = Finding(
    "this machine is a server at another address", "`decube install --host ADDRESS` moves it"
)
_RESTORES_DATABASE_FIRST: Final = Finding(
    "--restore does not fill a database",
    "run `decube snapshots restore --from LOCATION --config FILE --secret-file FILE`, then this "
    "command without --restore",
)


@dataclass(frozen=True)
class Plan:
    """The installation that a command results in, and the steps that lead there."""

    installation: Installation
    server: ServerSettings | None
    warnings: list[Finding]
    steps: list[Step]


def plan_install(  # noqa: PLR0913, PLR0917 - the options of the command
    layout: Layout,
    identity: Identity,
    given: RawSettings,
    restore: Restore | None,
    on_wait: Callable[[str], None],
    secrets: SecretLines | None = None,
) -> Plan:
    """Plan the first server of a cluster, or the repair of any server. Raises `DecubeError`."""
    installation = describe_installation(layout, "server", identity, default_route_host())
    state = read_server_state(layout.server_data)
    is_new_cluster = state is None and restore is None and secrets is None
    server = resolve_settings(layout, installation, given, is_new_cluster=is_new_cluster)
    has_peers = state is not None and len(state.server_list.servers) > 1
    own_api, before_move = str(server.settings.orchestrator.address.reachable), []
    if state and has_peers and state.own.host != installation.host:
        reject_problems(check_move(layout, state, installation.host))
        urls = replace_url_host(installation.rest_urls, state.own.host, installation.host)
        installation = replace(installation, rest_urls=urls)
        # The server through which it has joined may have moved too.
        before_move = [_agent_address_step(layout, installation.name, own_api)]
    if not installation.joined:
        rest = server.settings.api.rest.address.reachable
        installation = replace(installation, rest_urls=(f"https://{rest}",))
    if restore and server.uses_postgres:
        reject_problems([_RESTORES_DATABASE_FIRST])
    # With its secret, a first server continues the cluster that is in the database.
    has_database = server.uses_postgres and bool(secrets or state)
    is_new = not (restore or has_database or server_data.has_store(layout))
    warnings = reject_problems(
        (
            *_check_origin_of_data(layout, installation, restore, has_database=has_database),
            *check_machine(layout, installation, server, server.networks(is_new=is_new)),
        )
    )
    credentials = Credentials(layout, installation, "server")

    def join_itself() -> None:
        invitation = create_invitation(layout, own_api, _OWN_TOKEN_TTL_S, installation.name)
        credentials.obtain(invitation, on_wait)

    units = services.render_units(layout, installation, server)
    steps = [
        *([server_data.restore_step(layout, restore)] if restore else []),
        *([server_data.secret_step(layout, secrets)] if secrets else []),
        *release_key_steps(layout.release_keys, identity.release_keys),
        *_machine_steps(layout, installation, server, units),
        *before_move,
        move_step(layout, installation.host)
        if has_peers
        else _first_server_step(layout, installation, server),
        *_server_steps(layout, units),
        Step("register the node and the executor", credentials.are_complete, join_itself),
        *_client_steps(layout, installation, units),
        *updater_steps(layout, installation, identity.trusted_keys),
    ]
    return Plan(installation, server, warnings, steps)


def _first_server_step(layout: Layout, installation: Installation, server: ServerSettings) -> Step:
    name, host = installation.name, installation.host

    def is_done() -> bool:
        state = read_server_state(layout.server_data)
        return state is not None and state.own == Server(name, host)

    prepare = partial(
        prepare_first_server, layout.server_data, name, host, uses_postgres=server.uses_postgres
    )
    return Step("make this machine the first server", is_done, prepare)


def plan_join(
    layout: Layout,
    role: Role,
    identity: Identity,
    invitation: Invitation,
    on_wait: Callable[[str], None],
) -> Plan:
    """Plan a further machine. The cluster checks its token and name. Raises `DecubeError`."""
    pinned_fingerprint(invitation.token)  # rejects a malformed one
    own_address = source_for_server(parse_server_address(invitation.address).host)
    installation = describe_installation(layout, role, identity, own_address)
    credentials = Credentials(layout, installation, role)
    reject_problems(_check_membership(credentials, invitation))
    is_worker = "server" not in installation.roles
    is_new_address = is_worker and not _is_same_host(installation.joined, invitation.address)
    if state := None if is_worker else read_server_state(layout.server_data):
        is_new_address = state.own.host != installation.host
        if is_new_address and role != "server":
            reject_problems([_MOVES_WITH_INSTALL])
    installation, shared_text = replace(installation, joined=invitation.address), ""
    is_listed, has_ca, keys, lost = True, True, identity.release_keys, list[Finding]()
    try:
        preview = credentials.preview(invitation, on_wait)
    except Unauthenticated:
        # A command that has succeeded can be repeated after its token has expired.
        if is_new_address or not (path_exists(layout.record) and credentials.are_complete()):
            raise
    else:
        shared_text, lost = preview.configuration, [*_lost_copies(preview)]
        # A cluster can make a machine stricter, but never lets it accept a further key.
        if not (keys or os.path.lexists(layout.release_keys)):
            keys = parse_cluster_keys(preview.release_keys)
        is_listed = role != "server" or has_server_list(layout.server_data, preview.server_list)
        has_ca = credentials.trust_ca_of(invitation)
        have_servers_moved = is_worker and set(installation.rest_urls).isdisjoint(preview.rest_urls)
        if have_servers_moved or not installation.rest_urls:
            installation = replace(installation, rest_urls=preview.rest_urls)
    server = None
    if "server" in installation.roles:
        server = resolve_settings(layout, installation, {}, shared_text)
    networks = server.networks(is_new=False) if server else None
    warnings = reject_problems(check_machine(layout, installation, server, networks)) + lost
    credentials = Credentials(layout, installation, role)
    units = services.render_units(layout, installation, server)
    for other, warning in _locked_out_roles(credentials, invitation) if is_worker else ():
        del units[UNITS[other]]  # It would never become ready.
        warnings.append(warning)
    steps = [
        *release_key_steps(layout.release_keys, keys),
        *_machine_steps(layout, installation, server, units),
        *(
            [_agent_address_step(layout, installation.name, invitation.address)]
            if is_worker
            else []
        ),
        Step(
            f"join the cluster at {invitation.address}"
            + (f", and retire {invitation.replaces}" if invitation.replaces else ""),
            # A server that `decube cluster remove` has removed still has valid credentials.
            lambda: is_listed and has_ca and credentials.are_complete(),
            partial(credentials.obtain, invitation, on_wait),
        ),
        *(_server_steps(layout, units) if server else []),
        *_client_steps(layout, installation, units),
        *updater_steps(layout, installation, identity.trusted_keys),
    ]
    return Plan(installation, server, warnings, steps)


def _lost_copies(preview: JoinResponse) -> Iterator[Finding]:
    if names := join_abbreviated(preview.lost, _NAMES_MAX):
        yield Finding(f"{preview.replaced} has the only copy of {names}", "keep its old disk")


def _locked_out_roles(
    joining: Credentials, invitation: Invitation
) -> Iterator[tuple[Role, Finding]]:
    """Yield the other roles of a machine that need a token too, as after its retirement."""
    layout, installation = joining.layout, joining.installation
    for role in installation.roles:
        own = Credentials(layout, installation, role)
        if role != joining.role and not (own.trust_ca_of(invitation) and own.are_complete()):
            remedy = f"join again with --as {role}"
            yield role, Finding(f"the {role} of this machine has no valid credential", remedy)


def plan_following(layout: Layout, address: str) -> Plan:
    """Plan that a node or executor follows its server to a new address. Raises `DecubeError`.

    It needs no token: the machine keeps its credentials, and trusts only its cluster's CA.
    """
    installation = layout.read_installation()
    if installation is None or "server" in installation.roles:
        raise Invalid("give either --token or --token-file", field="token", hint=INVITATION_HINT)
    fingerprints = Credentials(layout, installation, "node").known_clusters()
    urls = fetch_rest_urls(address, fingerprints, installation.rest_urls)
    installation = replace(installation, joined=address, rest_urls=urls)
    units = services.render_units(layout, installation)
    steps = [
        _record_step(layout, installation),
        _agent_address_step(layout, installation.name, address),
        *_client_steps(layout, installation, units),
    ]
    return Plan(installation, None, [], steps)


def _record_step(layout: Layout, installation: Installation) -> Step:
    return Step(
        f"write {layout.record}",
        lambda: layout.read_installation() == installation,
        partial(layout.write_installation, installation),
    )


def _is_same_host(joined: str, address: str) -> bool:
    return bool(joined) and parse_server_address(joined).host == parse_server_address(address).host


def _agent_address_step(layout: Layout, name: str, address: str) -> Step:
    """Return the step that lets a node follow its server to a new address."""
    file = layout.agent_kubeconfig
    return Step(
        f"point the agent at {address}",
        lambda: not path_exists(file) or has_kubeconfig_server_address(address, file),
        partial(set_kubeconfig_server_address, address, name, file),
    )


def _check_origin_of_data(
    layout: Layout, installation: Installation, restore: Restore | None, *, has_database: bool
) -> Iterator[Finding]:
    """Keep `install` from replacing a cluster by an empty one, or from ignoring a snapshot."""
    has_data = server_data.has_store(layout) or bool(read_server_state(layout.server_data))
    if not restore and server_data.is_restore_unfinished(layout):
        yield Finding(
            f"the restore into {layout.server_data} was interrupted",
            "repeat the command with --restore; `decube uninstall --purge` gives it up",
        )
    source = server_data.restored_source(layout)
    is_new_restore = restore and restore.source != source
    if is_new_restore and (has_data or source):
        yield Finding(
            f"{layout.server_data} has the data of a server",
            "`decube snapshots restore` restores in place; `decube uninstall --purge` deletes it",
        )
    if not has_data and installation.joined:
        yield Finding(
            f"this machine has joined the cluster at {installation.joined}",
            "repeat `decube join`; for a cluster of its own, run `decube uninstall` first",
        )
    elif (
        not (has_data or restore or has_database)
        and Credentials(layout, installation, "server").known_clusters()
    ):
        yield Finding(
            f"this machine belongs to a cluster whose data is not in {layout.server_data}",
            "use `decube join` or --restore; `decube uninstall` or `decube agent reset` leaves it",
        )


def _check_membership(credentials: Credentials, invitation: Invitation) -> Iterator[Finding]:
    layout = credentials.layout
    has_own_store = server_data.has_store(layout) and not read_server_state(layout.server_data)
    has_own_data = has_own_store or server_data.is_restore_unfinished(layout)
    is_other_server = credentials.role == "server" and has_own_data
    if is_other_server or not credentials.are_of_cluster(invitation):
        yield Finding(
            "this machine has the credentials or the data of another cluster",
            "`decube uninstall --purge` deletes them",
        )


def _machine_steps(
    layout: Layout, installation: Installation, server: ServerSettings | None, units: dict[str, str]
) -> Iterator[Step]:
    """Yield the steps that need no cluster: programs, users, directories and the runtime."""
    if release := running_release():
        directory = releases.release_directory(layout, release)
        if not directory_exists(directory):
            releases.verify_release(release)
        copy = partial(releases.install_release, layout, release)
        yield Step(f"copy the release to {directory}", directory.is_dir, copy)
        yield Step(
            f"link {layout.current_release}",
            lambda: releases.current_release(layout) == directory.resolve(),
            partial(releases.select_release, layout, directory),
        )
        for link in needed_links(layout):
            yield link_step(link, layout.program(installation))
    yield _record_step(layout, installation)
    if installation.roles != ("node",):
        yield from user_steps(layout, server.location_directories() if server else ())
    if server:
        yield from _server_file_steps(layout, server)
    if "node" in installation.roles:
        yield directory_step(layout.agent_data, 0o700)
        yield Step(f"create {layout.images}", layout.images.exists, layout.images.mkdir)
    if "executor" in installation.roles:
        yield directory_step(layout.executor_data, 0o711)
        yield directory_step(layout.job_home, 0o700, JOB_USER)
    if installation.containerd:
        yield from runtime_steps(layout, installation, units[CONTAINERD_UNIT])


def _server_file_steps(layout: Layout, server: ServerSettings) -> Iterator[Step]:
    # Settings and manifests can contain secrets.
    write = partial(write_file, layout.settings, server.text.encode(), 0o640, SERVER_USER)
    yield Step(f"write {layout.settings}", partial(path_exists, layout.settings), write)
    manifests = directory_step(layout.manifests, 0o750, group=SERVER_USER)
    yield Step(manifests.title, partial(path_exists, layout.manifests), manifests.apply)
    yield directory_step(layout.server_data, 0o700, SERVER_USER)
    yield server_data.ownership_step(layout)
    for directory, key in server.outside_directories(layout).items():
        yield server_data.outside_directory_step(directory, key)


def _server_steps(layout: Layout, units: dict[str, str]) -> list[Step]:
    unit, inputs = UNITS["server"], [layout.settings, layout.environment, layout.users]
    find_problem = partial(services.find_server_problem, layout)
    return service_steps(layout.units / unit, units[unit], inputs, find_problem)


def _client_steps(layout: Layout, installation: Installation, units: dict[str, str]) -> list[Step]:
    steps = []
    if (unit := UNITS["node"]) in units:
        inputs = [layout.agent_kubeconfig, layout.environment]
        find_problem = partial(services.find_node_problem, layout, installation.name)
        steps += service_steps(layout.units / unit, units[unit], inputs, find_problem)
    if (unit := UNITS["executor"]) in units:
        inputs = [layout.executor_token, layout.environment]
        steps += service_steps(
            layout.units / unit, units[unit], inputs, services.find_executor_problem
        )
    return steps
