# Shoal's own HTTP proxy, with a certificate from Pebble.
services:
  app:
    deploy:
      labels:
        shoal.http.host: site.test
        shoal.http.port: 8000
