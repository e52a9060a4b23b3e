# A cluster in one container, in place of a Kafka container. docs/image.md shows how to use it.
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked

FROM debian:bookworm-slim
# `run` finds the children of its command with pgrep.
RUN apt-get update && apt-get install -y --no-install-recommends procps && rm -rf /var/lib/apt/lists/*
COPY --from=build /source/target/release/chronik-dev /usr/local/bin/
COPY packaging/entrypoint.sh /usr/local/bin/
USER 1000
# Kafka, the browser page, and the Kafka ports of three nodes.
EXPOSE 9092 9095 9192 9292 9392
# This also requests Metadata on each port of CHRONIK_ADVERTISE.
HEALTHCHECK --interval=2s --retries=30 CMD ["chronik-dev", "status", "--exit-code"]
ENTRYPOINT ["entrypoint.sh"]
CMD ["up", "--ephemeral"]
