"""A daemon that accepts the deployments of any client, as earlier releases did.

Tests of stored data use it to get what such a client has stored. As a program, it is `shoald`.
"""

import sys

from api.types.dataplan import DataRequest, DataService

START = 'ip link set lo up; exec "$0" -m tests.support.earlierclients "$@"; '
"""For `before` of `tests.integration.shoald.running`."""


def accept_any_client(_values, operation):
    return operation.data or DataRequest(services=[DataService(spec=spec) for spec in operation.services])


if __name__ == "__main__":
    from daemon.main import main
    from manager.stacks import mutations

    mutations._require_current_client = accept_any_client
    sys.exit(main())
