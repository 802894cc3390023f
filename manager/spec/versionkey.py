"""The key with which `shoal deploy` names the versions of secrets and configs. Only administrators can read it, so a
reader cannot test a guess of the data against a name. Pure."""

import hmac

from api.types.objects import Cluster


def initial_key(cluster: Cluster) -> bytes:
    """Derived, so that the same key comes back after an earlier release has dropped the stored one: another key would
    replace tasks. A swarm with an external CA has no root key."""
    secret = cluster.root_ca.key_pem or cluster.join_tokens.manager.encode()
    return hmac.digest(secret, b"versions of secrets and configs", "sha256")
