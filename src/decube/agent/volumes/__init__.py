"""Pod volumes: `emptyDir`, `hostPath`, projected files, local and CSI persistent volumes."""
