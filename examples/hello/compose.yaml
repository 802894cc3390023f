# shoal deploy
services:
  web:
    build: .
    restart: always
    init: true
    ports: ["8080:80"]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, 127.0.0.1]
      interval: 1s
    deploy:
      replicas: 2
