"""The controllers of PersistentVolumes and PersistentVolumeClaims."""
