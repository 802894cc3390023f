# A node of the compose cluster: Debian's packages and Python (compose-test/prepare), shoald installed from the build context.
FROM scratch
ADD .tools/compose/debian.tar /
COPY .tools/compose/docker /usr/local/bin/docker
COPY .tools/compose/wheels /usr/local/share/wheels
COPY pyproject.toml setup.py shoal.py README.md /src/
COPY api /src/api
COPY base /src/base
COPY ca /src/ca
COPY daemon /src/daemon
COPY manager /src/manager
COPY raft /src/raft
COPY worker /src/worker
RUN python3 -m venv /opt/shoal && /opt/shoal/bin/pip install --quiet --no-index --disable-pip-version-check --root-user-action ignore \
    --find-links /usr/local/share/wheels /src && ln -s /opt/shoal/bin/shoald /usr/local/bin/
COPY compose-test/node /usr/local/sbin/shoal-node
ENV DOCKER_HOST=unix:///run/shoal/shoal.sock
ENTRYPOINT ["tini", "--", "shoal-node"]
CMD ["run"]
