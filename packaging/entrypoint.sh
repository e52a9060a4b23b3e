#!/bin/sh
# The entrypoint of the image. It gives `up` the defaults of a Kafka container, and leaves all other commands as they are.
if [ "$1" = up ]; then
    export CHRONIK_LISTEN_CONTAINERS="${CHRONIK_LISTEN_CONTAINERS:-0.0.0.0}"
    export CHRONIK_ADVERTISE="${CHRONIK_ADVERTISE:-localhost:9092}"
    case $CHRONIK_ADVERTISE in *:* | *,*) ;; *) CHRONIK_ADVERTISE=$CHRONIK_ADVERTISE:9092 ;; esac
    # A project file chooses the number of nodes itself.
    if [ ! -e chronik.toml ] && [ -z "$CHRONIK_PROJECT" ]; then
        export CHRONIK_NODES="${CHRONIK_NODES:-1}"
    fi
fi
exec chronik-dev "$@"
