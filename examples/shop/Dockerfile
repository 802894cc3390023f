FROM debian:trixie-slim
RUN apt-get update \
 && apt-get install -y --no-install-recommends gunicorn python3-flask python3-psycopg2 wget \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o www-data -g www-data /uploads
COPY --chown=www-data:www-data app/ /app/
WORKDIR /app
# After SIGTERM, gunicorn finishes its open requests, so an update fails none.
ENV GUNICORN_CMD_ARGS="--bind 0.0.0.0:8000 --threads 8 --keep-alive 0" PYTHONUNBUFFERED=1
USER www-data
CMD ["gunicorn", "web:app"]
