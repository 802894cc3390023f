services:
  proxy:
    image: ${REGISTRY}/site/nginx
    command: [nginx, -e, stderr, -c, /nginx.conf]
    stop_signal: SIGQUIT
    configs: [{source: nginx, target: /nginx.conf}]
    ports: ["80:80"]
    networks: [front]
    deploy:
      mode: global
      placement: {constraints: [node.role == manager]}
configs:
  nginx: {file: nginx.conf}
