# A complete site to start from. README.md has the commands.
services:
  web:
    build: .
    restart: always
    init: true
    secrets: [db_password]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8000/health"]
      interval: 5s
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      labels:
        shoal.http.host: ${SHOP_HOST:-shop.example.com}
        shoal.http.port: "8000"
        shoal.assets: /app/static # tabs that stay open still get the previous version's script
        shoal.http.maintenance: ${MAINTENANCE:-false}

  # A volume ties its service to one host. So the uploads have a service of their own, and web can run anywhere.
  uploads:
    build: .
    command: [gunicorn, "uploads:app"]
    restart: always
    init: true
    secrets: [admin_password]
    volumes: ["uploads:/uploads"]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8000/health"]
      interval: 5s
    deploy:
      update_config: {order: start-first}
      labels:
        shoal.share-volumes: "true" # two tasks may write these files at once. Never do this for a database
        shoal.http.host: ${SHOP_HOST:-shop.example.com}
        shoal.http.path: /uploads
        shoal.http.port: "8000"
        shoal.http.maintenance: ${MAINTENANCE:-false}
        shoal.backup: "@daily"

  worker:
    build: .
    command: [python3, manage.py, work]
    restart: always
    init: true
    secrets: [db_password]
    depends_on:
      migrate: {condition: service_completed_successfully}

  # Runs before each new version of the services that depend on it.
  migrate:
    build: .
    command: [python3, manage.py, migrate]
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}

  report:
    build: .
    command: [python3, manage.py, report]
    secrets: [db_password]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      mode: replicated-job
      labels:
        shoal.schedule: "0 3 * * *"
        shoal.schedule.zone: Europe/Berlin

  # Fails if the database writes more WAL between two backups than it keeps.
  check-wal:
    build: .
    command: [python3, manage.py, check-wal]
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job
      labels:
        shoal.schedule: "@hourly"

  db:
    image: postgres:17 # past.yaml repeats this image and the path of the volume, so change both files
    command: postgres -c wal_keep_size=2GB # the changes with which you can undo a mistake
    restart: always
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/db_password}
    secrets: [db_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: # over TCP, because the image's first start runs a temporary server on its socket
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
      interval: 2s
      start_period: 10m
    deploy:
      labels:
        shoal.volumes: move # the volume follows when the task has to leave its node
        shoal.volumes.standby: 5m # refresh a copy on a second node this often
        shoal.backup: "0 3 * * *" # every night, in UTC
        shoal.backup.check: "@weekly"
        shoal.backup.keep: daily=7,weekly=4

secrets:
  admin_password: {file: admin_password.txt}
  db_password: {file: db_password.txt}

volumes:
  data:
  uploads:
