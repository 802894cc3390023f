"""Quicker filters decide as the programs that they are made of: the default profile's, and random ones."""

import ctypes
import random
import struct
import tempfile
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import pytest

from worker.engine.runtime import capabilities, seccomp
from worker.engine.runtime.bpf import ARCHITECTURES, Instruction, encode_program, list_decisions, optimize, read

MACHINE = "x86_64"
NATIVE, COMPAT = ARCHITECTURES[MACHINE]
ALLOW, ERRNO = 0x7FFF0000, 0x00050000
OPERATORS = {
    "SCMP_CMP_NE": 1,
    "SCMP_CMP_LE": 3,
    "SCMP_CMP_EQ": 4,
    "SCMP_CMP_GE": 5,
    "SCMP_CMP_GT": 6,
    "SCMP_CMP_MASKED_EQ": 7,
}


def run(program: Sequence[Instruction], data: bytes) -> tuple[int, int]:
    """(result, number of steps) of a program, as the kernel runs it."""
    accumulator, memory, place, steps = 0, [0] * 16, 0, 0
    while True:
        code, yes, no, value = program[place]
        steps, place = steps + 1, place + 1
        if code == 0x06:
            return value, steps
        if code == 0x20:
            (accumulator,) = struct.unpack_from("=I", data, value)
        elif code == 0x05:
            place += value
        elif code == 0x54:
            accumulator &= value
        elif code == 0x60:
            accumulator = memory[value]
        elif code == 0x02:
            memory[value] = accumulator
        else:
            holds = {
                0x15: accumulator == value,
                0x25: accumulator > value,
                0x35: accumulator >= value,
                0x45: bool(accumulator & value),
            }[code]
            place += yes if holds else no


def call(number: int, architecture: int, *arguments: int) -> bytes:
    return struct.pack("=IIQ6Q", number, architecture, 0, *(*arguments, *[0] * 6)[:6])


@cache
def compiled(caps: tuple[str, ...]) -> bytes:
    """The default profile as libseccomp compiles it for crun."""
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    profile = seccomp.build_profile(caps)

    class Comparison(ctypes.Structure):
        _fields_ = (("arg", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64))

    def action(rule: dict[str, Any], name: str = "action") -> int:
        return ALLOW if rule[name] == "SCMP_ACT_ALLOW" else ERRNO | rule.get("errnoRet", rule.get("defaultErrnoRet", 1))

    context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(action(profile, "defaultAction"))))
    assert library.seccomp_arch_add(context, ctypes.c_uint32(COMPAT)) == 0
    for rule in profile["syscalls"]:
        comparisons = [
            Comparison(argument["index"], OPERATORS[argument["op"]], argument["value"], argument.get("valueTwo", 0))
            for argument in rule.get("args", [])
        ]
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            if number != -1 and action(rule) != action(profile, "defaultAction"):
                array = (Comparison * len(comparisons))(*comparisons)
                library.seccomp_rule_add_array(
                    context, ctypes.c_uint32(action(rule)), number, len(comparisons), ctypes.byref(array)
                )
    with tempfile.TemporaryFile() as file:
        assert library.seccomp_export_bpf(context, file.fileno()) == 0
        file.seek(0)
        return file.read()


def calls(rng: random.Random) -> Iterator[bytes]:
    interesting = [0, 1, 2, 16, 38, 40, 0x0008, 0x20000, 0x7E020000, 0x10000000, 0xFFFFFFFF, 1 << 40]
    for architecture in (NATIVE, COMPAT, 0x1234):
        for number in [*range(600), *range(0x40000000, 0x40000000 + 600), *(rng.randrange(1 << 32) for _ in range(50))]:
            for _ in range(3):
                yield call(number, architecture, *(rng.choice(interesting) for _ in range(6)))


@pytest.mark.parametrize(
    "caps", [capabilities.DEFAULT, ("CAP_SYS_ADMIN", "CAP_SYS_TIME"), ()], ids=["default", "more", "none"]
)
def test_the_optimized_default_profile_decides_the_same_in_fewer_steps(caps: tuple[str, ...]) -> None:
    old = compiled(tuple(caps))
    new = optimize(old, MACHINE)
    first, second = read(old), read(new)
    assert len(second) > len(first)
    before = after = 0
    for data in calls(random.Random(1)):
        expected, steps = run(first, data)
        found, quick = run(second, data)
        assert found == expected, struct.unpack("=IIQ6Q", data)
        before, after = before + steps, after + quick
    assert after < before / 3


def random_program(rng: random.Random) -> list[Instruction]:
    length = rng.randrange(2, 60)
    program = []
    for place in range(length):
        room = min(length - place - 1, 255)
        code = rng.choice([0x20, 0x05, 0x15, 0x15, 0x15, 0x25, 0x35, 0x45, 0x54, 0x06])
        value = {0x20: rng.choice([0, 0, 4, 16]), 0x05: rng.randrange(room + 1), 0x06: rng.choice([ALLOW, ERRNO])}.get(
            code, rng.choice([rng.randrange(20), NATIVE, COMPAT])
        )
        yes, no = (rng.randrange(room + 1), rng.randrange(room + 1)) if code in (0x15, 0x25, 0x35, 0x45) else (0, 0)
        program.append(Instruction(code, yes, no, value))
    return [Instruction(0x20, 0, 0, rng.choice([0, 4])), *program, Instruction(0x06, 0, 0, ERRNO)]


@pytest.mark.parametrize("seed", range(300))
def test_optimizing_random_programs_keeps_their_decisions(seed: int) -> None:
    rng = random.Random(seed)
    program = random_program(rng)
    quick = read(optimize(encode_program(program), MACHINE))
    for architecture in (NATIVE, COMPAT, 7):
        for number in (*range(22), NATIVE, NATIVE + 1, COMPAT, 0xFFFFFFFF):
            data = call(number, architecture, rng.randrange(20))
            assert run(quick, data)[0] == run(program, data)[0]


def test_long_and_unknown_programs_stay_as_they_are() -> None:
    program = compiled(capabilities.DEFAULT)
    assert optimize(program, "riscv64") == program
    longest = encode_program([*read(program)[:1], *[Instruction(0x15, 0, 0, 1)] * 4094, Instruction(0x06, 0, 0, ALLOW)])
    assert optimize(longest, MACHINE) == longest


def test_a_bpf_program_is_evaluated() -> None:
    program = [Instruction(0x20, 0, 0, 0), Instruction(0x15, 0, 1, 3), Instruction(0x06, 0, 0, ALLOW),
               Instruction(0x20, 0, 0, 16), Instruction(0x06, 0, 0, ERRNO)]  # fmt: skip
    assert list_decisions(program, NATIVE) == [(0, None), (3, ALLOW), (4, None)]
