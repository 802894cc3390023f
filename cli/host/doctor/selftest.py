"""The finding of the daemon's self-test. Pure."""

from api.types.system import SelfTestResult
from base.hostsocket import DOCKER
from cli.host.doctor.findings import Finding, fault, ok, warning

_LOG = "see the log of shoald (sudo journalctl -u shoald)"


def diagnose(result: SelfTestResult) -> Finding:
    match result.step:
        case "":
            return ok("containers", "a test container ran, and resolved its name")
        case "image":
            hint = "install busybox-static, and check the free space of the data root"
            return warning("containers", f"no test container was run: {result.error}", hint)
        case "network":
            hint = f"remove unused networks ({DOCKER} network prune), or {_LOG}"
            return fault("containers", f"a test network could not be created: {result.error}", hint)
        case "dns":
            return fault("containers", f"a test container could not resolve its name: {result.error}", _LOG)
        case _:
            return fault("containers", f"a test container failed: {result.error}", _LOG)
