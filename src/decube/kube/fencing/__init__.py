"""Fences, which let at most one holder's pods reach the network. Design note 0129 has the proof."""
