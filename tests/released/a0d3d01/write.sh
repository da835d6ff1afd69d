#!/bin/sh
# Writes cluster.tar.gz: the files of a cluster of one server, as release a0d3d01 leaves them.
# Usage: write.sh PROGRAM GUESTS PORT, with the program and the directory of components of that
# release. The components must contain no local paths: remap them, or overwrite them in place.
# The keys in the archive protect nothing.
set -eu
program=$1 guests=$2 port=$3
archive=$(cd "$(dirname "$0")" && pwd)/cluster.tar.gz
work=$(mktemp -d)
clients= server=
trap 'kill -9 $server $clients 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

run() { "$program" --context cluster/context.toml --endpoints "127.0.0.1:$port" "$@"; }
# Starts a client whose session outlives a test.
stay() {
    "$program" --context cluster/context.toml --endpoints "127.0.0.1:$port" --session-timeout 300 "$@" &
    clients="$clients $!"
}
# A job that ends with its parent.
job='while kill -0 $PPID 2>/dev/null; do sleep 1; done'
await() {
    for _ in $(seq 600); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.2
    done
    echo "timed out: $*" >&2
    exit 1
}
has_child() { run ls "$1" | grep -q .; }

# The cluster knows port 0, so that no test finds another process at an address from the archive.
"$program" init --members 1=127.0.0.1:0/0 --segment-bytes 8388608 --out cluster
sed "/^\[client\]/,/^listen/s/:0/:$port/" cluster/member-1/server.toml >cluster/member-1/running.toml
"$program" server --config cluster/member-1/running.toml &
server=$!
await run create /app config

run create /app/one first
run create --sequential /app/job- queued
for plugin in lock counter policies/phi-accrual policies/sticky-balanced; do
    run plugin install "$guests/$plugin.wasm"
done
run mount add /locks lock
run mount add /counter counter
run call /counter add '{"amount": 40}'
stay lock /locks/held -- sh -c "$job"
await run stat /locks/holders/held
stay lock /locks/held -- sh -c "$job"
await has_child /locks/queue
stay member join shards --id w1 --zone a -- sh -c "$job"
await run stat /folkmoot/groups/shards
run partition create shards --ranges 4 --policy sticky-balanced --residence 7

# The server writes a checkpoint after a minute. Everything below is only in the log.
await test -e cluster/member-1/data/checkpoint/current
run set /app/one second
run create /app/two tail
run call /counter add '{"amount": 2}'
run detector use shards phi-accrual
stay member join shards --id w2 --zone b -- sh -c "$job"
await run stat /folkmoot/groups/shards/members/w2
run partition configure shards --moves 9
run partition pin shards 0 --to w1

kill -9 $server $clients
wait || true
clients= server=
rm -r cluster/member-1/running.toml cluster/member-1/data/compiled
tar --owner=0 --group=0 --numeric-owner --sort=name -cf - cluster | gzip -9n >"$archive"
