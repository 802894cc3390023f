"""Shared by the tests of seccomp."""

from worker.engine.runtime import capabilities, seccomp


def answer(
    call: str, argument: int = 0, caps: tuple[str, ...] = capabilities.DEFAULT, *, socketcall: bool = False
) -> str | int:
    """What the profile does with a call: "allow", or the error's number. Rules must not contradict each other, for
    libseccomp chooses their order."""
    profile = seccomp.build_profile(caps, socketcall=socketcall)
    found: set[str | int] = set()
    for rule in profile["syscalls"]:
        compared = rule.get("args", [])
        for comparison in compared:
            assert comparison["index"] == 0
            if comparison["op"] == "SCMP_CMP_EQ" and argument != comparison["value"]:
                break
            if comparison["op"] == "SCMP_CMP_GT" and argument <= comparison["value"]:
                break
            if comparison["op"] == "SCMP_CMP_MASKED_EQ" and argument & comparison["value"] != comparison["valueTwo"]:
                break
        else:
            if call in rule["names"]:
                found.add("allow" if rule["action"] == "SCMP_ACT_ALLOW" else rule["errnoRet"])
    assert len(found) < 2, (call, argument, found)
    return found.pop() if found else int(profile["defaultErrnoRet"])
