"""The variables that the cluster keeps for an application (design note 0111)."""
