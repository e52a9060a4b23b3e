#!/bin/sh
# Written by chronik-dev, which also undoes any change. Commit it together with chronik.override.yml.
#
# This script runs in the containers that replace your brokers. It passes each connection on to the cluster of this
# project, which has written its address into the file `route`.
cd "$(dirname "$0")" || exit

# connect PORT: joins stdin and stdout to the cluster. The key proves that this container belongs to the project.
connect() {
    read -r host gateway _ <route || exit
    read -r key </tmp/key
    [ -e "keys/$key" ] || { mkdir -p keys && : >"keys/$key"; }
    exec socat -b 65536 STDIO "SOCKS4:$host:0.0.0.0:$1,socksport=$gateway,socksuser=$key,nodelay,connect-timeout=3"
}

# The health check passes if the cluster accepts a connection.
check() {
    read -r port _ </tmp/ports && connect "$port" </dev/null
}

# Opens the ports of the route, and opens them again when a cluster needs other ones.
serve() {
    cat /proc/sys/kernel/random/uuid >/tmp/key
    trap 'rm -f "keys/$(cat /tmp/key)"; exit 0' TERM INT
    echo "This container forwards to the cluster of chronik.toml. If that does not run, start it: chronik-dev up -d"
    open= listeners=
    while :; do
        if [ -s route ] && read -r _ _ ports <route && [ "$ports" != "$open" ]; then
            [ -z "$listeners" ] || { kill $listeners; wait $listeners; }
            open=$ports listeners=
            for port in $ports; do
                socat "TCP-LISTEN:$port,fork,reuseaddr,backlog=1024,nodelay" "EXEC:sh forward.sh connect $port,nofork" &
                listeners="$listeners $!"
            done
            echo "$ports" >/tmp/ports
        fi
        sleep 1 &
        wait $!
    done
}

"$@"
