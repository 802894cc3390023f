"""API and domain objects as msgspec structs. Pure. JSON keys have Docker's casing.

Only these modules have `from __future__ import annotations`. Without it, msgspec evaluates the annotations of each
struct that it defines, which takes three times as long. Every command imports hundreds of these structs.
"""
