# A copy of the database as it was at an earlier time, beside the stack `pg`. See docs/guides/past.md.
services:
  copy:
    build: .
    command: sleep infinity
    restart: always
    init: true
    environment:
      PGDATA: /data/postgres
      PGHOST: /tmp
      PGDATABASE: app
      PGPASSFILE: /tmp/pgpass
      LIVE: host=db-1,db-2,db-3 target_session_attrs=read-write connect_timeout=3
      LIVE_HOSTS: db-1 db-2 db-3
    configs: [{source: open-past, target: /usr/local/bin/open-past, mode: 0555}]
    secrets: [password]
    volumes: ["db-past:/data"]
    deploy:
      labels: {shoal.disposable: "true"}

networks:
  default: {name: pg_default, external: true}

configs:
  open-past: {file: open-past}

secrets:
  password: {file: admin_password.txt}

volumes:
  db-past: {external: true}
