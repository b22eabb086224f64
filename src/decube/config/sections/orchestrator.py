"""Section `orchestrator`: the Kubernetes API with its scheduler and controllers."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, integer_setting, path_setting, string_setting
from decube.kit.durations import Duration, parse_duration
from decube.kit.net.addresses import Address
from decube.model import cluster_networks, virtual_addresses
from decube.model.reserved_addresses import SSH_PORT, read_reserved_address, read_reserved_port


class OrchestratorSettings(Section, frozen=True, kw_only=True):
    """The orchestrator. Its API always uses TLS and identifies its users."""

    enabled: Annotated[
        bool, Meta(description="Whether this server also serves the Kubernetes API.")
    ] = False
    agent_enabled: Annotated[
        bool,
        Meta(
            description="Whether this machine also runs pods, as `decube agent` does. That needs "
            "root and a container runtime."
        ),
    ] = False
    address: Annotated[
        Address, Meta(description="Address of the Kubernetes API; `:6443` for all interfaces.")
    ] = Address("127.0.0.1", 6443)
    certificate_names: Annotated[
        tuple[str, ...],
        string_setting(
            "More names and addresses in the certificate of the API, such as that of a load "
            "balancer. Those of this machine and `node.advertise_host` are always there.",
            parsers.read_certificate_name,
        ),
    ] = ()
    virtual_address: Annotated[
        str,
        string_setting(
            "A free IP of the servers' local network, at which one working server at a time serves "
            "the APIs. It is in the certificates, and in new kubeconfigs. Empty: none.",
            virtual_addresses.read_virtual_address,
        ),
    ] = ""
    load_balancer_pool: Annotated[
        tuple[str, ...],
        string_setting(
            "Free IPs of the nodes' local network, of which each LoadBalancer Service gets its "
            "own: `192.168.1.240-192.168.1.249`, `192.168.1.240/29` or single ones. Empty: these "
            "Services share the nodes' addresses.",
            virtual_addresses.read_pool_range,
        ),
    ] = ()
    node_timeout: Annotated[
        Duration,
        Meta(
            description="Time without a heartbeat after which a node is not ready, at least 15s: "
            "nodes report every 10 seconds. Its pods are evicted after their `tolerationSeconds`."
        ),
    ] = parse_duration("40s")
    terminal_pods_max: Annotated[
        int,
        integer_setting(
            "Number of succeeded and failed pods that are kept. Above it, evicted ones and then "
            "the oldest are deleted. 0: no limit.",
            least=0,
        ),
    ] = 12_500
    pod_network: Annotated[
        str,
        string_setting(
            "Network of pods, or one of each IP family with a comma between, primary first. IPv4: "
            "/8 to /22, a /24 for each node. IPv6: /48 to /104. Fixed at the cluster's first "
            "start. Empty: the cluster's, for a new one 10.240.0.0/12 or a free network.",
            cluster_networks.read_pod_network,
        ),
    ] = ""
    service_network: Annotated[
        str,
        string_setting(
            "Network of Services, with the IP families of `pod_network` in the same order. IPv4: "
            "/12 to /27. IPv6: /64 to /123. Fixed at the cluster's first start. "
            "Empty: the cluster's, for a new one 10.96.0.0/12 or a free network.",
            cluster_networks.read_service_network,
        ),
    ] = ""
    cluster_domain: Annotated[
        str,
        string_setting(
            "DNS domain of Services and pods. Fixed at the cluster's first start. Empty: the "
            "cluster's, `cluster.local` for a new one.",
            cluster_networks.read_domain,
        ),
    ] = ""
    pod_tunnel: Annotated[
        Literal["", "auto", "vxlan", "wireguard"],
        Meta(
            description="How pod traffic travels between nodes. `auto`: directly where probes show "
            "that it works, else through VXLAN. `vxlan`: always through VXLAN. `wireguard`: "
            "encrypted. Empty: as the cluster has it, `auto` for a new one."
        ),
    ] = ""
    reserved_addresses: Annotated[
        tuple[str, ...],
        string_setting(
            "What no Service may take, besides SSH and DeCube's own listeners: ports of all "
            "machines (`5432`, `8000-8100/udp`), a port of one IP (`10.0.0.5:443`), or IPs and "
            "networks outside of the cluster (`10.0.0.0/24`).",
            read_reserved_address,
        ),
    ] = ()
    ssh_ports: Annotated[
        tuple[str, ...],
        string_setting(
            "TCP ports that are reserved for SSH on all machines. Empty: only those at which the "
            "agents find an SSH server.",
            read_reserved_port,
        ),
    ] = (str(SSH_PORT),)
    image_bytes_max: Annotated[
        int, integer_setting("Maximum size of an image of `decube images`, without compression.")
    ] = 4 << 30
    image_quota_bytes: Annotated[
        int, integer_setting("Disk space for the images of one namespace, on each server.")
    ] = 20 << 30
    image_cluster_quota_bytes: Annotated[
        int, integer_setting("Disk space for the images of all namespaces, on each server.")
    ] = 50 << 30
    image_retention: Annotated[
        Duration,
        Meta(description="Time after which an image that no object names is removed. 0: never."),
    ] = parse_duration("168h")
    default_backups: Annotated[
        Literal["auto", "always", "never"],
        Meta(
            description="Whether volumes and images are backed up daily without a schedule, and "
            "backups and snapshots without a location are copied to another machine. `auto`: if "
            "servers can join each other, as after `decube install`."
        ),
    ] = "auto"
    manifests_dir: Annotated[
        str,
        path_setting(
            "Directory whose manifests are applied at the start and when they change. Removing a "
            "file deletes nothing. Empty: none."
        ),
    ] = ""
    chart_allowed_networks: Annotated[
        tuple[str, ...],
        string_setting(
            "Networks from which Helm charts may be downloaded although they are loopback, "
            "link-local or otherwise special, like `127.0.0.0/8`.",
            parsers.read_network,
        ),
    ] = ()
    chart_use_proxy: Annotated[
        bool,
        Meta(
            description="Whether downloads of Helm charts follow `HTTPS_PROXY`, `HTTP_PROXY` and "
            "`NO_PROXY`. The proxy resolves their names, so it must deny special addresses."
        ),
    ] = False
    secret_key_file: Annotated[
        str,
        path_setting(
            "File with the identity secret, from which the CA and the key of Secrets are derived. "
            "The keyring imports it. Empty: `kubernetes/secret.key` in `node.data_dir` if it "
            "exists, else a random one."
        ),
    ] = ""
