"""No test runs the benchmarks, so this one checks that each can be called."""

import inspect
import re

import pytest

from benchmarks.run import load, make_parser

COMMANDS = re.search(r"\{(.*)\}", make_parser().format_usage())[1].split(",")


@pytest.mark.parametrize("command", COMMANDS)
def test_the_options_of_a_benchmark_match_its_function(command):
    benchmark = load(make_parser().parse_args([command]))
    inspect.signature(benchmark.func).bind(**benchmark.keywords)
