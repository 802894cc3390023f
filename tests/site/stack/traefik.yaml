services:
  proxy:
    image: ${REGISTRY}/site/traefik
    command:
      - traefik
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=site_front
      # As nginx.conf: a connection for each request, and 2 s to connect.
      - --serverstransport.maxidleconnsperhost=-1
      - --serverstransport.forwardingtimeouts.dialtimeout=2s
    # Healthy once it has its routes.
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1/health"]
      interval: 10s
      timeout: 30s
      retries: 10
      start_period: 120s
      start_interval: 1s
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [front]
    deploy:
      mode: global
      placement: {constraints: [node.role == manager]}
