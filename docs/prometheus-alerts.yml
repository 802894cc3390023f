# Prometheus alert rules: add this file to rule_files.
groups:
  - name: shoal
    rules:
      - alert: ShoalTrouble
        expr: sum by (about, kind, name) (shoal_trouble{about!="labels"}) > 0 # labels only get warnings
        for: 5m # longer than a reboot
        labels: {severity: warning}
        annotations:
          summary: "Problem with {{ $labels.about }}: {{ $labels.kind }} {{ $labels.name }}"
          description: "Run shoal doctor on a manager to see the cause and a fix."
      - alert: ShoalWithoutLeader
        expr: max(swarm_manager_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The swarm has no leader"
          description: "Changes fail, and lost tasks are not replaced. Bring a majority of the managers back, and run shoal doctor on each."
