# DeCube in a container: docker build -f deploy/Dockerfile -t decube .

FROM rust:1.100-slim-trixie AS rust

FROM python:3.15-slim-trixie AS build
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
ENV PATH=/usr/local/cargo/bin:$PATH RUSTUP_HOME=/usr/local/rustup
RUN apt-get update \
 && apt-get install --yes --no-install-recommends gcc libc6-dev make \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY Cargo.toml Cargo.lock Makefile pyproject.toml uv.lock *.md LICENSE ./
COPY .cargo .cargo
COPY config config
COPY crates crates
COPY deploy deploy
COPY docs docs
COPY examples examples
COPY proto proto
COPY src src
COPY tools tools
RUN make wheel
# The locked dependencies of the wheel, with checksums.
RUN .tools/uv/bin/uv export --frozen --no-dev --no-emit-project --extra s3 \
      --output-file dist/requirements.txt

FROM python:3.15-slim-trixie AS install
COPY --from=build /src/dist /dist
RUN python -m venv /opt/decube \
 && /opt/decube/bin/pip install --no-cache-dir --no-deps --require-hashes -r /dist/requirements.txt \
 && /opt/decube/bin/pip install --no-cache-dir --no-deps /dist/*.whl

# For the backend `cluster`.
FROM gcr.io/etcd-development/etcd:v3.7.1 AS etcd

FROM python:3.15-slim-trixie
# For jobs from Git.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends git openssh-client \
 && rm -rf /var/lib/apt/lists/*
RUN groupadd --gid 1000 decube \
 && useradd --uid 1000 --gid 1000 --home-dir /var/lib/decube --no-create-home \
      --shell /usr/sbin/nologin decube \
 && install -d -o decube -g decube -m 0700 /var/lib/decube
COPY --from=install /opt/decube /opt/decube
COPY --from=etcd /usr/local/bin/etcd /usr/local/bin/etcdutl /usr/local/bin/
ENV PATH=/opt/decube/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    DECUBE_NODE_DATA_DIR=/var/lib/decube \
    DECUBE_NODE_LISTEN_ADDRESS=0.0.0.0:2379 \
    DECUBE_API_REST_ADDRESS=0.0.0.0:8080 \
    DECUBE_API_GRPC_ADDRESS=0.0.0.0:9090 \
    DECUBE_LOGGING_FORMAT=json
USER 1000:1000
VOLUME /var/lib/decube
EXPOSE 2379 2380 7980 7980/udp 8080 9090
STOPSIGNAL SIGTERM
# The check works with TLS and on every backend. It excludes the alarm NOSPACE, because Swarm and
# others restart unhealthy containers, which does not free space.
HEALTHCHECK --interval=30s --timeout=10s --start-period=60s --start-interval=2s --retries=3 \
  CMD ["decube", "health", "--exclude", "NOSPACE"]
ENTRYPOINT ["decube"]
CMD ["up"]
