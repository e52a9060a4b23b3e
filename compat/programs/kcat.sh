#!/usr/bin/env bash
# kcat with Debian's librdkafka. It cannot create topics; the broker does when it asks for them.
set -euo pipefail
servers=$1 command=$2
shift 2
case $command in
create) for topic; do kcat -L -b "$servers" -t "$topic" >/dev/null; done ;;
produce) kcat -P -b "$servers" -t "$1" -z "$2" -K '|' -X acks=all -X enable.idempotence=true ;;
consume)
    kcat -u -G "$2" -b "$servers" -X auto.offset.reset=earliest -c "$3" -f '%p|%o|%k|%s\n' "$1"
    ;;
esac
