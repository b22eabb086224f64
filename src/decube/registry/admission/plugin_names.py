"""The admission plugins that can be disabled, by kube-apiserver's names."""

from __future__ import annotations

from typing import Literal, TypeAlias

AdmissionPluginName: TypeAlias = Literal[
    "DefaultIngressClass",
    "DefaultStorageClass",
    "LimitRanger",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "PersistentVolumeClaimResize",
    "PodResizeValidator",
    "PodSecurity",
    "PodTopologyLabels",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
    "StorageObjectInUseProtection",
    "TaintNodesByCondition",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
]
DisabledPlugins: TypeAlias = frozenset[AdmissionPluginName]
