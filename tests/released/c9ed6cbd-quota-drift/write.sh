#!/usr/bin/env bash
# Writes files.tar.xz: two data directories on which release c9ed6cbd panics at each start. In both,
# two teams have removed their names of one component, which has left the usage of `shop` too low.
#
#   old/    a cluster of one server, whose leader panics when it deletes a node with a time to live
#   three/  a follower of three servers, which panics when it applies a committed deletion
#
# Usage: write.sh FOLKMOOT COUNTER.wasm, with the program and the component of that release.
set -euo pipefail
program=$(realpath "$1") counter=$(realpath "$2") archive=$(dirname "$(realpath "$0")")/files.tar.xz
cd "$(mktemp -d)"
trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
# The component names the directories of the machine that has built it.
perl -pe 's{/\w+/\.cargo/registry/src/[^/]+}{"_" x length $&}ge' "$counter" >counter.wasm

admin() { "$program" --timeout 60 --context "$cluster/context.toml" "$@" >/dev/null; }
team() { "$program" --timeout 60 --context "$cluster/$1/context.toml" "${@:2}" >/dev/null; }
serve() { "$program" server --config "$cluster/server-$1/server.toml" 2>"$cluster-$1.log" & pids[$1]=$!; }
soon() { for _ in $(seq 50); do "$@" && return; sleep 0.2; done; false; }
filler() { head -c "$1" /dev/zero | tr '\0' x >value; }

# Waits until a server has stopped because of the usage.
panics() {
    ! wait "${pids[$1]}" && grep -q 'panicked at .*usage.rs' "$cluster-$1.log"
}

# Leaves the usage of `shop` below the size of /shop/cache. The arguments are options of that node.
drift() {
    for name in pay shop; do
        admin certificate client --name $name/api --out "$cluster/$name"
        echo "role.$name = { members = ['$name/*'], manage = ['/$name', 'plugin:$name.*'] }"
        echo "quota.$name = { on = ['/$name', 'plugin:$name.*'], bytes = '64 MiB' }"
    done >access.toml
    echo "role.admin = { members = ['client'], manage = ['*'] }" >>access.toml
    soon admin auth apply access.toml
    for name in pay shop; do
        team $name plugin install counter.wasm --name $name.counter
        team $name create /$name
        team $name create /$name/kept "of $name"
    done
    filler 200000
    team shop put /shop/cache --file value "$@"
    team pay plugin remove pay.counter
    team shop plugin remove shop.counter
}

cluster=old
"$program" init --segment-bytes 8388608 --out old --servers 1=127.0.0.1:27401/27402 >/dev/null
printf '\n[zookeeper]\nlisten = "127.0.0.1:27403"\n' >>old/server-1/server.toml
serve 1
drift --ttl 20s
panics 1
serve 1
panics 1

cluster=three
"$program" init --segment-bytes 8388608 --out three --servers 1=127.0.0.1:27411/27412,2=127.0.0.1:27413/27414,3=127.0.0.1:27415/27416 >/dev/null
for id in 1 2 3; do serve $id; done
drift
# The others write a checkpoint after a minute. Server 3 counts the usages anew when it loads that.
kill -9 "${pids[1]}"
sleep 70
kill -9 "${pids[3]}" && wait "${pids[3]}" || true
serve 3
serve 1
soon admin cluster transfer --to 3
team shop delete /shop/cache &
panics 1
serve 1
panics 1
! "$program" backup rescue --config three/server-1/server.toml rescued.backup 2>rescue.log
grep -q 'panicked at .*usage.rs' rescue.log

tar --owner=0 --group=0 --numeric-owner --exclude=data/reserve --exclude=data/compiled \
    -cJf "$archive" old three/server-1
