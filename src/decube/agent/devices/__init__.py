"""Gives pods the devices of device plugins and of DRA drivers (design note 0091)."""
