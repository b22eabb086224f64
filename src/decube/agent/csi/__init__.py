"""The node side of CSI: driver registration, and staging and publishing of volumes."""
