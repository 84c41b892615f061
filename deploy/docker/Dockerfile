# syntax=docker/dockerfile:1
# From the root of the sources: docker build -f deploy/docker/Dockerfile -t quorate .
# Both stages are of one Debian release: the binary needs a C library no older than the one that it was built with.
FROM rust:1.100-slim-trixie AS build
# RocksDB is C++, and bindgen reads its headers with libclang.
RUN apt-get update \
    && apt-get install -y --no-install-recommends g++ libclang-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# The repository stays outside: --build-arg COMMIT=$(git rev-parse --short HEAD) has `quorate --version` name the commit.
ARG COMMIT
# Without debug information it is a fraction of the size. The caches spare the next build some minutes of C++.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/root/.cache/quorate-rocksdb \
    --mount=type=cache,target=/source/target \
    QUORATE_COMMIT=$COMMIT cargo build --profile dist --locked --bin quorate \
    && strip --strip-debug -o /quorate target/dist/quorate

FROM debian:trixie-slim
# Buckets, issuers of tokens and webhooks have certificates of public authorities.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# The id is fixed, so that volumes and manifests can name it. A new volume gets the owner of the directory that it is mounted on,
# hence /backup. Group 0 may write to the other two directories too: OpenShift runs containers in that group, under any user id.
RUN groupadd --gid 65532 quorate \
    && useradd --uid 65532 --gid 65532 --no-create-home --home-dir /var/lib/quorate --shell /usr/sbin/nologin quorate \
    && install -d -o 65532 -g 65532 -m 0700 /var/lib/quorate /backup \
    && install -d -o 65532 -g 0 -m 0775 /home/quorate /quorate-data
COPY --from=build /quorate /usr/local/bin/quorate
COPY deploy/form-cluster /usr/local/bin/form-cluster
# Of the system's allocator, which RocksDB uses. By default each thread fills a heap of its own, and gives little of it back.
ENV MALLOC_ARENA_MAX=2
USER 65532:65532
# The working directory stays /, since relative paths in commands depend on it. So /quorate-data is the default of `quorate dev`.
VOLUME /var/lib/quorate
# Clients, the JSON gateway, other nodes, metrics.
EXPOSE 50051 8443 50151 9464
# By the configuration of the node itself, with or without TLS. A node that waits to become a member, or catches up, is not
# healthy; what restarts containers for that should ask with --live.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/local/bin/quorate", "health", "--local"]
ENTRYPOINT ["/usr/local/bin/quorate"]
CMD ["serve"]
