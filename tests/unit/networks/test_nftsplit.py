"""Scripts that are too large for one transaction."""

from worker.engine.networks.kernel.nftsplit import split_in_half

SCRIPT = """delete table ip t
table ip t {
  chain a { dnat to numgen random mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 }; }
  chain b { type nat hook output priority 0;
    jump a
  }
}
add element ip t s { 1 }"""


def test_a_table_block_is_split_between_its_chains() -> None:
    assert split_in_half(SCRIPT) == (
        "delete table ip t\ntable ip t {\n"
        "chain a { dnat to numgen random mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 }; }\n}",
        "table ip t {\nchain b { type nat hook output priority 0;\njump a\n}\n}\nadd element ip t s { 1 }",
    )


def test_a_single_statement_and_a_firewall_are_not_split() -> None:
    assert split_in_half("table ip t {\nchain a {\naccept\n}\n}") is None
    assert split_in_half(SCRIPT.replace("jump a", "drop")) is None
