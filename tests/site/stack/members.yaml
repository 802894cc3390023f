# A replicated service that reads a variable and a secret from private files.
services:
  members:
    image: ${REGISTRY}/site/app
    command: [sleep, infinity]
    init: true
    healthcheck: {test: [CMD, "true"], interval: 1s}
    environment: {TOKEN: "${TOKEN}"}
    secrets: [key]
    volumes: ["members:/data"]
    networks: [back]
    deploy:
      replicas: 3
      labels: {shoal.volumes: replicated}
volumes:
  members: {}
secrets:
  key: {file: key.txt}
