# A release of three services, for `shoal deploy`. All of its tasks become healthy.
services:
  app:
    environment: {VERSION: bad}
    deploy: {update_config: {parallelism: 5}}
  worker:
    environment: {VERSION: bad}
  proxy:
    environment: {VERSION: bad}
