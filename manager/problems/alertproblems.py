"""Problems of the notifications themselves. Pure."""

from collections.abc import Iterator

from api.types.alerts import SETTINGS_ID, AlertReceiver, AlertSettings
from api.types.overview import Problem
from manager.spec.checks import swarm_problem
from manager.store.view import View


def settings_of(view: View) -> AlertSettings:
    return view.get(AlertSettings, SETTINGS_ID) or AlertSettings()


def alert_problems(view: View) -> Iterator[Problem]:
    for receiver in view.all(AlertReceiver):
        if receiver.mailbox.error:
            hint = (
                f"check the receiver with shoal alerts test {receiver.id}; "
                f"shoal alerts add --replace {receiver.id} URL corrects it"
            )
            yield swarm_problem(
                "alerts", f"Alerts do not reach {receiver.id}", receiver.mailbox.error, hint, part=receiver.id
            )
    if error := settings_of(view).heartbeat_error:
        hint = "check the monitor, or correct its address with shoal alerts set --heartbeat URL"
        yield swarm_problem("heartbeat", "The heartbeat does not reach its monitor", error, hint)
