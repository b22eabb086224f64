"""Finds the certificates that the Ingresses of a namespace request, and those they may not have."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.controllers.https.limits import Limits
from decube.controllers.https.records import read_account
from decube.kube.kinds import INGRESSES, NAMESPACES
from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.teams.ingresses import covers_host, hosts_of_ingress, names_and_wildcards
from decube.kube.teams.policy import TEAM_LABEL, team_of
from decube.model import https
from decube.model.https import CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Ingress

_HOSTS_MAX: Final = 100
_INVALID: Final = "InvalidCertificateRequest"
_MARK: Final = https.ISSUER_KEY.encode()


@dataclass(slots=True)
class CertificateRequest:
    """A Secret to fill, with the hosts of all Ingresses of the namespace that name it."""

    secret_name: str
    issuers: set[str] = field(default_factory=set)
    hosts: list[str] = field(default_factory=list)
    ingresses: list[Ingress] = field(default_factory=list)

    @property
    def created_at(self) -> str:
        """When its oldest Ingress was created."""
        return min(ingress["metadata"].get("creationTimestamp", "") for ingress in self.ingresses)

    @property
    def issuer(self) -> str:
        """The value of the annotation. A valid request has only one."""
        return min(self.issuers)

    def record_name(self, namespace_uid: str, directory: str) -> str:
        """Return the name of its `OrderRecord`, which outlives the Ingress and its Secret."""
        identity = " ".join((namespace_uid, directory, *self.hosts))
        return f"decube-acme-{hashlib.sha256(identity.encode()).hexdigest()[:24]}"


def mentions_certificates(ingress: CachedObject | None) -> bool:
    """Return whether an Ingress may have a request or a problem, without decoding it."""
    return ingress is not None and ingress.raw_json_contains(_MARK)


def list_marked_ingresses(snapshot: CacheSnapshot, namespace: str = "") -> list[Ingress]:
    """Return the Ingresses that `mentions_certificates`, by default of all namespaces."""
    cached = snapshot.list_undecoded_objects(INGRESSES, namespace or None)
    return [ingress.decode() for ingress in cached if mentions_certificates(ingress)]


def collect_requests(ingresses: Iterable[Ingress]) -> list[CertificateRequest]:
    """Return the requests of one namespace's Ingresses."""
    requests: dict[str, CertificateRequest] = {}
    for ingress in ingresses:
        issuer = annotations_of(ingress).get(https.ISSUER_KEY)
        if issuer is None or is_terminating(ingress):
            continue
        for tls in ingress["spec"].get("tls") or [{}]:
            name = tls.get("secretName", "") if tls.get("hosts") else ""
            request = requests.setdefault(name, CertificateRequest(name))
            request.issuers.add(issuer)
            request.hosts = sorted({*request.hosts, *(tls.get("hosts") or ())})
            request.ingresses.append(ingress)
    return [requests[name] for name in sorted(requests)]


def hosts_of_teams(snapshot: CacheSnapshot) -> dict[str, Sequence[str]]:
    """Return the host names of each team."""
    marked = (n for n in snapshot.list_undecoded_objects(NAMESPACES) if TEAM_LABEL in n.labels)
    return {team.name: team.hosts for n in marked if (team := team_of(n.decode()))}


def published_hosts(snapshot: CacheSnapshot) -> list[str]:
    """Return the hosts of the web page; none unless it is published."""
    web = snapshot.get(INGRESSES, https.NAMESPACE, https.WEB_INGRESS)
    return sorted(hosts_of_ingress(web)) if web else []


def review_requests(
    snapshot: CacheSnapshot,
    namespace: str,
    ingresses: Iterable[Ingress],
    teams: Mapping[str, Sequence[str]],
) -> Iterator[tuple[CertificateRequest, CertificateProblem | None]]:
    """Yield the requests of a namespace, each with the reason why it is denied, if any.

    The oldest come first, so that a new Ingress cannot push one that works over the limit.
    """
    limits = Limits.of_namespace(snapshot.get(NAMESPACES, "", namespace))
    reserved, certificates, hosts = names_and_wildcards(published_hosts(snapshot)), 0, 0
    account = read_account(snapshot)
    for request in sorted(collect_requests(ingresses), key=lambda request: request.created_at):
        problem = validate_request(request, namespace, teams, account.settings if account else None)
        if problem is None and namespace != https.NAMESPACE:
            problem = limits.check_totals(certificates + 1, hosts + len(request.hosts))
            if shared := reserved.intersection(request.hosts):  # It may predate the reservation.
                cause = f"{min(shared)} is reserved for DeCube's web page"
                problem = CertificateProblem(_INVALID, cause, "use another host")
        if problem is None:
            certificates, hosts = certificates + 1, hosts + len(request.hosts)
        yield request, problem


def validate_request(
    request: CertificateRequest,
    namespace: str,
    teams: Mapping[str, Sequence[str]],
    settings: https.AcmeSettings | None = None,
) -> CertificateProblem | None:
    """Return why a request cannot be fulfilled; None if it can."""
    name, wildcards = request.secret_name, (host for host in request.hosts if "*" in host)
    wildcard = next((h for h in wildcards if not (settings and settings.dns_zone_of(h))), "")
    if not request.issuers <= {https.ACME, https.CLUSTER_CA}:
        cause, step = f"{https.ISSUER_KEY} has an unknown value", "set it to acme or cluster-ca"
    elif not name:
        cause, step = "spec.tls needs hosts and a secretName", "add them to each entry"
    elif len(request.issuers) > 1:
        cause, step = f"Ingresses want different CAs for the Secret {name}", "use two Secrets"
    elif len(request.hosts) > _HOSTS_MAX:
        cause, step = f"the Secret {name} has over {_HOSTS_MAX} hosts", "use several Secrets"
    elif wildcard and request.issuer == https.ACME:
        cause = f"HTTP-01 cannot prove {wildcard}, and no DNS provider has its zone"
        step = "list the names, or see `decube manual https#wildcards`"
    elif host := find_foreign_host(request.hosts, namespace, teams):
        cause, step = f"{host} is not a host of this namespace", "see `decube manual teams`"
    else:
        return None
    return CertificateProblem(_INVALID, cause, step)


def find_foreign_host(
    hosts: Sequence[str], namespace: str, teams: Mapping[str, Sequence[str]]
) -> str:
    """Check again what admission has: a team can lose a host, and a wildcard can match one."""
    others = [host for team, own in teams.items() if team != namespace for host in own]
    wildcards = {f"*.{host.partition('.')[2]}" for host in others if "*" not in host}
    for host in hosts:
        is_own = namespace not in teams or covers_host(teams[namespace], host)
        if not is_own or covers_host(others, host) or host in wildcards:
            return host
    return ""


def with_annotation(key: str, text: str, ingress: Ingress) -> Ingress:
    """Return an Ingress with the annotation of a problem, or without it if `text` is empty."""
    annotations = {**annotations_of(ingress), key: text}
    if not text:
        del annotations[key]
    return {**ingress, "metadata": {**ingress["metadata"], "annotations": annotations}}
