# A copy of the database as it was at an earlier time, beside the stack `shop`. See docs/guides/past.md.
services:
  copy:
    image: postgres:17 # this and the path of the volume must be those of `db` in compose.yaml
    command: sleep infinity
    restart: always
    init: true
    user: postgres
    environment:
      PGHOST: /tmp
      PGDATABASE: postgres
      PGPASSFILE: /tmp/pgpass
      LIVE: host=db connect_timeout=3
      LIVE_HOSTS: db
    configs: [{source: open-past, target: /usr/local/bin/open-past, mode: 0555}]
    secrets: [password]
    volumes: ["db-past:/var/lib/postgresql/data"]
    deploy:
      labels: {shoal.disposable: "true"}

networks:
  default: {name: shop_default, external: true}

configs:
  open-past: {file: open-past}

secrets:
  password: {file: db_password.txt}

volumes:
  db-past: {external: true}
