"""Automatic maintenance: healing, alarms, rolling restarts and upgrades, and defragmentation."""
