# Not Debian 12: after a network partition, its Patroni 3.0.2 can promote the former primary again, and lose writes.
FROM debian:trixie-slim
RUN apt-get update \
 && apt-get install -y --no-install-recommends curl etcd-client etcd-server patroni postgresql-17 procps python3-etcd \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o postgres -g postgres /data /run/postgresql
COPY --chmod=644 patroni.yml /etc/patroni.yml
COPY --chmod=755 bin/ /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/lib/postgresql/17/bin:/usr/bin:/bin \
    LANG=C.UTF-8 \
    ETCDCTL_ENDPOINTS=etcd:2379
USER postgres
