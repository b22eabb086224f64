"""Allocates devices to ResourceClaims, like `k8s.io/dynamic-resource-allocation/structured`.

    ResourceSlices -> cache/device_inventory --.
                                                +-> allocator -> plugins/dynamic_resources -> writer
    ResourceClaims -> cache/device_cache ------'

The design is in `docs/internals/design/0090-device-allocation.md`.
"""
