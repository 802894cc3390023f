"""`script/trial`: the first guide and three faults on real hosts, with a report. See docs/guides/trial.md."""
