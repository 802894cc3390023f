"""A helper program that computes the checksums of a directory tree, and transfers the changed blocks of large files.

It runs in a sandbox (`worker.volumes.sandbox`) while containers are frozen, so it imports only the standard library.
"""
