"""A deployment succeeds only with tasks that accept the proxy's connections."""

from tests.simulation.system.processes import simulate


def test_a_version_that_does_not_listen_fails_and_a_slow_one_does_not():
    steps = [f"version_that_does_not_listen:{seed}" for seed in (1, 0, 5)] + ["version_that_starts_slowly:1"]
    done = simulate("--seed=257", "--steps", *steps, "--output")
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("the program listens on 127.0.0.1:80. Let it listen on 0.0.0.0:80") >= 3
    assert all(text in done.stdout for text in ("--atomic", "--timeout=15", "it listens late")), done.stdout
