"""Frozen types and validation rules that several parts share. No IO, clock or store."""
