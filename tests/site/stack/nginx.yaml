services:
  proxy:
    image: ${REGISTRY}/site/nginx
    command: [nginx, -e, stderr, -c, /nginx.conf]
    stop_signal: SIGQUIT
    configs: [{source: nginx, target: /nginx.conf}]
    ports: ["80:80"]
    networks: [front]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1/ready"]
      interval: 10s
      timeout: 30s
      start_period: 120s
      start_interval: 500ms
    deploy:
      mode: global
      update_config: {monitor: 1s}
      placement: {constraints: [node.role == manager]}
configs:
  nginx: {file: nginx.conf}
