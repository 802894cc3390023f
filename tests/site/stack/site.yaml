# The app, a background worker and the database. nginx.yaml, traefik.yaml or builtin.yaml adds the proxy.
services:
  app:
    image: ${REGISTRY}/site/app
    command: [gunicorn, --bind=:8000, --threads=32, --timeout=120, --worker-tmp-dir=/dev/shm, --chdir=/, "app:application"]
    user: site
    environment: {VERSION: "1"}
    configs: [{source: app, target: /app.py}]
    secrets: [{source: password, uid: "999", mode: 0400}]
    networks: [front, back]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8000/health"]
      interval: 10s
      timeout: 30s
      start_period: 120s
      start_interval: 500ms
    deploy:
      replicas: 5
      update_config: {order: start-first, parallelism: 2, failure_action: rollback, monitor: 2s}
      rollback_config: {order: start-first, monitor: 2s}
      labels:
        traefik.enable: "true"
        # By the VIP. Traefik reads the tasks' addresses only every 15 s, and would send requests to stopped tasks.
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.app.rule: PathPrefix(`/`)
        traefik.http.services.app.loadbalancer.server.port: 8000
  worker:
    image: ${REGISTRY}/site/app
    command: [sleep, infinity]
    init: true
    environment: {VERSION: "1"}
    networks: [back]
    deploy: {update_config: {monitor: 1s}}
  db:
    image: ${REGISTRY}/site/postgres
    command: [sh, /postgres.sh]
    user: site
    # After SIGTERM, PostgreSQL serves its open sessions until they end. The app keeps its sessions, so the old server
    # accepts writes for the whole grace period: a new server that starts in this time corrupts the volume.
    stop_signal: SIGTERM
    stop_grace_period: 10s
    configs: [{source: postgres, target: /postgres.sh}]
    secrets: [{source: password, uid: "999", mode: 0400}]
    volumes: ["data:/data"]
    networks: [back]
    healthcheck:
      test: [CMD, pg_isready, --quiet, --host=127.0.0.1, --timeout=30]
      interval: 10s
      timeout: 30s
      start_period: 120s
      start_interval: 500ms
    deploy:
      labels: {shoal.volumes: stay}
      placement: {constraints: [node.role == worker]}
networks:
  front: {}
  back: {internal: true}
volumes:
  data: {}
secrets:
  password: {external: true}
configs:
  app: {file: app.py}
  postgres: {file: postgres.sh}
