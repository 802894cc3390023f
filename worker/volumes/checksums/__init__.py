"""A helper program that computes the checksums of a directory tree, and transfers the changed blocks of large files.

It runs in a sandbox (`worker.volumes.sandbox`), which has only the standard library and xxhash.
"""
