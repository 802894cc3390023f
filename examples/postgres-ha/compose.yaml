# PostgreSQL on three hosts, with automatic failover. See docs/guides/postgres-ha.md.
services:
  db:
    build: .
    command: start-patroni
    init: true
    hostname: "db-{{.Task.Slot}}"
    networks: [default, cluster]
    secrets: [admin_password]
    volumes: ["data:/data"]
    shm_size: 256m
    stop_grace_period: 1m
    depends_on: [etcd]
    healthcheck:
      test: [CMD, check-patroni]
      interval: 5s
      timeout: 20s
      retries: 24
    deploy:
      replicas: 3
      labels:
        shoal.volumes: replicated
        shoal.backup: "0 3 * * *"
        shoal.backup.check: "@weekly"

  # Only this job has the app's password, so a new one restarts no member.
  setup:
    build: .
    command: set-up-app
    secrets: [admin_password, app_password]
    depends_on: [db]
    deploy:
      mode: replicated-job

  # Members are healthy without a primary too. This service is down, and so is sent as an alert, while commits fail.
  writes:
    build: .
    command: sleep infinity
    init: true
    secrets: [app_password]
    depends_on:
      setup: {condition: service_completed_successfully}
    healthcheck: # a failover takes less time than these retries
      test: [CMD, check-writes]
      interval: 10s
      timeout: 15s
      retries: 6
    deploy:
      update_config: {order: start-first} # otherwise each drain of its node warns of an outage

  # Fails if WAL is missing, or the database writes more of it between two backups than it keeps.
  check-wal:
    build: .
    command: check-wal
    secrets: [admin_password]
    depends_on:
      setup: {condition: service_completed_successfully}
    deploy:
      mode: replicated-job
      labels:
        shoal.schedule: "@hourly"

  # Patroni elects the primary in etcd.
  etcd:
    build: .
    command: start-etcd
    init: true
    hostname: "etcd-{{.Task.Slot}}"
    networks: [cluster]
    volumes: ["etcd:/data"]
    healthcheck:
      test: [CMD, check-etcd]
      interval: 5s
      timeout: 20s
      retries: 24
    deploy:
      replicas: 3
      labels:
        shoal.volumes: replicated
        shoal.disposable: "true" # no backup: Patroni fills an empty etcd from the restored database

networks:
  # etcd has no password, and whoever can write to it controls the database. Keep your app out of this network.
  cluster: {internal: true}

secrets:
  admin_password: {file: admin_password.txt}
  app_password: {file: app_password.txt}

volumes:
  data:
  etcd:
