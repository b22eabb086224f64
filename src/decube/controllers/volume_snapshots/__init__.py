"""VolumeSnapshots and clones of local volumes; `kube/volume_snapshots/` has the protocol."""
