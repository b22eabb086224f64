"""Backups of namespaces with the files of their volumes. The modules here are shared."""
