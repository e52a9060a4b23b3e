#!/usr/bin/env bash
# MirrorMaker runs three connectors on a Connect cluster that keeps its state in compacted topics.
# It copies topic X to "copy.X".
set -euo pipefail
servers=$1 source=$3
exactly_once=disabled
[ "$GUARANTEE" = at_least_once ] || exactly_once=enabled
cat >"$WORK/mirror.properties" <<END
clusters=copy, target
copy.bootstrap.servers=$servers
target.bootstrap.servers=$servers
copy->target.enabled=true
copy->target.topics=$source
target->copy.enabled=false
target.exactly.once.source.support=$exactly_once
dedicated.mode.enable.internal.rest=true
listeners=http://127.0.0.1:0
replication.factor=3
offset.flush.interval.ms=500
END
exec java -Xmx512m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$CLASSPATH" org.apache.kafka.connect.mirror.MirrorMaker "$WORK/mirror.properties"
