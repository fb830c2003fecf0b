# An image with zraft and its gateway. In the clone of zraft: docker build --file config/docker/Dockerfile --tag zraft .
FROM python:3.15-slim AS build
WORKDIR /source
COPY pyproject.toml README.md LICENSE ./
COPY scripts/leader.sh scripts/follower.sh scripts/
COPY zraft zraft
RUN python -m venv /opt/zraft && /opt/zraft/bin/pip install --no-cache-dir '.[gateway]'

FROM python:3.15-slim
# The base image has no bytecode, and the node's user cannot write any: each probe would compile the standard library.
RUN python -m compileall -q -x '/(tests?|site-packages)/' "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=build /opt/zraft /opt/zraft
# A new named volume gets the owner of the directory on which it is mounted.
RUN groupadd --gid 10001 zraft && useradd --uid 10001 --gid 10001 --home-dir /home/zraft --no-create-home zraft \
    && install -d -o 10001 -g 10001 -m 0700 /home/zraft /var/lib/zraft /etc/zraft/secret /etc/zraft/gateway
ENV PATH=/opt/zraft/bin:$PATH
USER 10001:10001
WORKDIR /home/zraft
# Peers, clients, monitors; the gateway.
EXPOSE 7100 7101 7102 2379
CMD ["zraft", "node", "run", "--log-file", "-"]
