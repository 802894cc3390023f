FROM debian:trixie-slim
RUN apt-get update \
 && apt-get install -y --no-install-recommends gunicorn python3-flask python3-psycopg2 wget \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o www-data -g www-data /uploads
COPY --chown=www-data:www-data app/ /app/
WORKDIR /app
# As a bundler does, put a hash into the script's name, so that browsers never use an outdated one.
RUN name=shop-$(sha256sum static/shop.js | cut -c1-12).js \
 && mv static/shop.js static/$name \
 && sed -i "s/shop[.]js/$name/" templates/products.html
# After SIGTERM, gunicorn finishes its open requests, so an update fails none.
ENV GUNICORN_CMD_ARGS="--bind 0.0.0.0:8000 --threads 8 --keep-alive 0" PYTHONUNBUFFERED=1
USER www-data
CMD ["gunicorn", "web:app"]
