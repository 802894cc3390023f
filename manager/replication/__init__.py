"""Services whose replicas are copies of each other (`shoal.volumes=replicated`; docs/design/replication.md).

Their program keeps the copies in step. Shoal knows nothing about it, except which members serve.
"""
