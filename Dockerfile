# A cluster in one container. docs/install.md shows how to use it as a service container.
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked

FROM debian:bookworm-slim
# `run` finds the children of its command with pgrep.
RUN apt-get update && apt-get install -y --no-install-recommends procps && rm -rf /var/lib/apt/lists/*
COPY --from=build /source/target/release/chronik-dev /usr/local/bin/
USER 1000
# These ports are open only with CHRONIK_LISTEN_CONTAINERS=0.0.0.0, and have no authentication.
EXPOSE 19092 19192 19292 19392
HEALTHCHECK --interval=1s --retries=60 CMD ["chronik-dev", "status", "--exit-code"]
ENTRYPOINT ["chronik-dev"]
CMD ["up", "--ephemeral"]
