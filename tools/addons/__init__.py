"""Compares how DeCube and a real kube-apiserver take the manifests of add-ons."""
