"""The rules of all kinds in the core group, by their names in URLs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.core.accounts import ServiceAccounts
from decube.parts.orchestrator.registry.strategies.core.claims import PersistentVolumeClaims
from decube.parts.orchestrator.registry.strategies.core.configuration import ConfigMaps, Secrets
from decube.parts.orchestrator.registry.strategies.core.endpoints import Endpoints
from decube.parts.orchestrator.registry.strategies.core.events import Events, NewerEvents
from decube.parts.orchestrator.registry.strategies.core.limits import LimitRanges
from decube.parts.orchestrator.registry.strategies.core.namespaces import Namespaces
from decube.parts.orchestrator.registry.strategies.core.nodes import Nodes
from decube.parts.orchestrator.registry.strategies.core.pods import Pods
from decube.parts.orchestrator.registry.strategies.core.priority_classes import PriorityClasses
from decube.parts.orchestrator.registry.strategies.core.quotas import ResourceQuotas
from decube.parts.orchestrator.registry.strategies.core.replication_controllers import (
    PodTemplates,
    ReplicationControllers,
)
from decube.parts.orchestrator.registry.strategies.core.services import Services
from decube.parts.orchestrator.registry.strategies.core.storage import PersistentVolumes

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.registry.strategies.base import Strategy

CORE_RULES: Final[Mapping[str, Strategy]] = {
    "configmaps": ConfigMaps(),
    "endpoints": Endpoints(),
    "events": Events(),
    "events.events.k8s.io": NewerEvents(),
    "limitranges": LimitRanges(),
    "namespaces": Namespaces(),
    "nodes": Nodes(),
    "persistentvolumeclaims": PersistentVolumeClaims(),
    "persistentvolumes": PersistentVolumes(),
    "pods": Pods(),
    "podtemplates": PodTemplates(),
    "priorityclasses.scheduling.k8s.io": PriorityClasses(),
    "replicationcontrollers": ReplicationControllers(),
    "resourcequotas": ResourceQuotas(),
    "secrets": Secrets(),
    "serviceaccounts": ServiceAccounts(),
    "services": Services(),
}
