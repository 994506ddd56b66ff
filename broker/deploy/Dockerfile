# From the root of the repository: docker build -f broker/deploy/Dockerfile -t ringlog .
# ../docs/starting/containers.md says how to run the image.

# The base has glibc and bash, which the scripts need. It lacks the public certificate authorities.
ARG BASE=docker.io/library/debian:13-slim
ARG AUTHORITIES=gcr.io/distroless/static-debian13
ARG TOOLCHAIN=docker.io/library/rust:1.100-bookworm

FROM $AUTHORITIES AS authorities

FROM $TOOLCHAIN AS build
ARG TARGETARCH
WORKDIR /src
COPY . .
RUN CARGO_PROFILE_RELEASE_STRIP=symbols \
    cargo build --release --locked --bin ringlog --bin ringlog-loadgen \
    && install -D -t "/files/$TARGETARCH" target/release/ringlog target/release/ringlog-loadgen

# .ci/release replaces this stage with the programs of the release, so nothing is compiled then.
FROM scratch AS files
COPY --from=build /files /

# These scripts and folders are the same for every architecture, so making them needs no emulator.
FROM --platform=$BUILDPLATFORM $BASE AS layout
COPY broker/deploy/image /image
RUN /image/install.sh /layout

FROM $BASE
ARG TARGETARCH
LABEL org.opencontainers.image.title="Ringlog" \
      org.opencontainers.image.description="A message broker for Kafka clients" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=layout /layout/ /
COPY --from=files /$TARGETARCH/ /usr/local/bin/
COPY broker/deploy/container.toml /etc/ringlog/container.toml
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY LICENSE /usr/share/doc/ringlog/LICENSE
USER 9092:9092
# The HTTP address is a variable and not in the file, because the health check reads it too.
# So is the place of Kafka's files, because another --config must not hide them.
ENV RINGLOG_CONFIG=/etc/ringlog/container.toml \
    RINGLOG_KAFKA_IMAGE_ROOT=/ \
    RINGLOG_HTTP_LISTEN=0.0.0.0:9644
VOLUME /var/lib/ringlog
EXPOSE 9092 9644
# A start after a crash checks the logs first, which can take minutes.
HEALTHCHECK --interval=5s --timeout=10s --start-period=10m --retries=6 CMD ["/usr/local/bin/ringlog", "probe"]
ENTRYPOINT ["/usr/local/bin/entrypoint"]
