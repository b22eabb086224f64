"""Corrects a store that went back in time: see design note 0023."""
