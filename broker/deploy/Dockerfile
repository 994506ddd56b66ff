# From the root of the repository: docker build -f broker/deploy/Dockerfile -t ringlog .
# README.md, beside this file, has the `docker run` line.
FROM docker.io/library/rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bin ringlog

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /src/target/release/ringlog /usr/local/bin/ringlog
RUN install -d -o 9092 -g 9092 /var/lib/ringlog
COPY broker/deploy/container.toml /etc/ringlog/container.toml
USER 9092:9092
ENV RINGLOG_CONFIG=/etc/ringlog/container.toml \
    RINGLOG_HTTP_LISTEN=0.0.0.0:9644
VOLUME /var/lib/ringlog
EXPOSE 9092 9644
ENTRYPOINT ["ringlog"]
