"""Names by which this machine's API may be reached."""

from api.wire.hosts import names_of


def test_host_names_come_from_the_hosts_file_and_search_domains() -> None:
    hosts = ["127.0.0.1 localhost", "127.0.1.1 node1.example.com node1 # docker.example.com", "10.0.0.9 other.example"]
    resolver = ["nameserver 10.0.0.1", "search lan. corp.example"]
    assert names_of("node1", hosts, resolver) == {
        *("localhost", "node1", "node1.example.com", "node1.lan", "node1.corp.example")
    }
    assert names_of("node2.example.com", [], []) == {"localhost", "node2.example.com", "node2"}
