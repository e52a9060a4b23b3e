#!/bin/sh
# The entrypoint of the image. It gives `up` the defaults of a Kafka container, and leaves all other commands as they are.
if [ "$1" = up ]; then
    export CHRONIK_LISTEN_CONTAINERS="${CHRONIK_LISTEN_CONTAINERS:-0.0.0.0}"
    export CHRONIK_ADVERTISE="${CHRONIK_ADVERTISE:-localhost:9092}"
    case $CHRONIK_ADVERTISE in *:* | *,*) ;; *) CHRONIK_ADVERTISE=$CHRONIK_ADVERTISE:9092 ;; esac
    # Without a port, the cluster would choose one that the container does not publish.
    if echo "$CHRONIK_ADVERTISE" | tr , '\n' | grep -qv ':[0-9]'; then
        echo "error: each address in CHRONIK_ADVERTISE needs a port, as in localhost:9092,kafka:29092" >&2
        exit 2
    fi
    # A project file chooses the number of nodes itself.
    if [ ! -e chronik.toml ] && [ -z "$CHRONIK_PROJECT" ]; then
        export CHRONIK_NODES="${CHRONIK_NODES:-1}"
    fi
fi
exec chronik-dev "$@"
