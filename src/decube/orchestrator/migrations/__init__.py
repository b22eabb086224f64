"""Adapts the objects of older releases to rules that have changed; see design note 0054.

`catalogue` lists the migrations, and `origin` decides which objects are old. The leader applies
them once (`runner`), and `decube upgrade --dry-run` shows the same plan (`planning`).
"""
