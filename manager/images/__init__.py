"""The managers' part in moving images between nodes: pins, where copies are kept, and who may fetch what."""
