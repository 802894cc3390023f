# bin/start-patroni adds the member's name, its addresses and the passwords. It repeats the scope and etcd's hosts.
scope: db

etcd3:
  hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]

restapi:
  listen: 0.0.0.0:8008

# Only a new cluster reads this section. Later, change the settings under `dcs` with `patronictl edit-config`.
bootstrap:
  initdb: [data-checksums, {encoding: UTF8}]
  dcs:
    # A primary that has been silent for `ttl` seconds is replaced. Keep ttl >= loop_wait + 2 * retry_timeout.
    ttl: 30
    loop_wait: 2
    retry_timeout: 12
    # A write is acknowledged only once a standby has it. Strict: writes wait while there is no standby.
    synchronous_mode: true
    synchronous_mode_strict: true
    # The synchronous standby has every acknowledged write, however far a bulk write has left it behind. With the
    # default of 1 MB, it would refuse to take over.
    maximum_lag_on_failover: 1099511627776
    # A primary that has crashed hands over at once. Its restart may take long, or fail again, as on a full disk.
    primary_start_timeout: 0
    # While etcd is unavailable, a primary that reaches all other members keeps serving.
    failsafe_mode: true
    postgresql:
      # A former primary drops the writes that it never acknowledged, and becomes a standby.
      use_pg_rewind: true
      parameters:
        # Each member keeps this much WAL, with which another one catches up, or you undo a mistake.
        wal_keep_size: 2GB
        # A member that is stuck cannot fill the primary's disk.
        max_slot_wal_keep_size: 4GB
        # Until this timeout, a standby whose host has died still counts as connected. The default is a minute.
        wal_sender_timeout: 15s
        wal_receiver_timeout: 15s

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  use_unix_socket: true
  use_unix_socket_repl: true
  parameters:
    unix_socket_directories: /var/run/postgresql
    restart_after_crash: "off" # otherwise Patroni does not learn of a crash, and cannot fail over
  callbacks: {on_start: set-admin-password, on_role_change: set-admin-password}
  bin_name: {pg_rewind: rewind-member, pg_basebackup: copy-member} # see bin/leave-before-repair
  basebackup:
    checkpoint: fast # otherwise a new member waits for minutes before it starts to copy
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all postgres peer
    - local replication replicator trust # only Patroni has this socket, and a standby may have an earlier password
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
