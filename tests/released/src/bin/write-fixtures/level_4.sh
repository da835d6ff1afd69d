#!/usr/bin/env bash
# Usage: level_4.sh FUNCTION
#
# Writes state of feature level 4 for the part $PART, with the program $PROGRAM and the release's `bin`.
source "$(dirname "$0")/common.sh"

# The owner `a` has crashed, and only partition 0 had a ready follower. The follower `b` is behind in the
# others. Partition 1 waits for `a`, the loss of 2 is accepted, and that of 3 has happened.
map_waiting() {
    followed 4
    partition configure --on-loss wait
    for id in 1 2 3; do member b decline unready $id; done
    member a crash
    await '"member":"a"' awaited
    partition accept-loss 2 3 --member a
    member b await prepare 2
    member b obey 3
    member b await own 2
}
awaited() { partition map | grep -o '"awaited":[^]]*'; }

# The owner `a` has returned, and must open the data that it has kept. `b` has an empty replica.
map_kept() {
    owned 2 --on-loss wait
    join b
    partition move 1 b
    member b await prepare
    member a crash
    join a
    member a await prepare 2
}

# The vacancy has the delay of an announced restart.
map_announced() {
    owned 1
    member a announce 86400000
    member a crash
    await '"member":"a"' awaited
}

# The last replica has failed, so the partition waits for no member.
map_failed() {
    owned 1 --on-loss wait
    member a decline failed 0
    await '"member":null' awaited
    # The time for which a live `a` is avoided would end while the tests read it.
    member a crash
}

# The delay of `a` has run out, so `b` has taken over without the data.
map_lost() {
    owned 1
    join b
    partition configure --offline-delay 0
    member a crash
    member b await prepare
    settle "$group" b
}

map_abandoned() {
    owned 2
    join b
    partition move 1 b
    settle "$group" a b
    partition merge 1 0 --no-wait
    partition cancel 1
    await cancelled note abandoned-merges
}

# The previous policy has a configuration. The previous detector of the group is `fixed-timeout`.
map_previous() {
    create --ranges 1 --fixed-ranges --policy auto-shard --policy-config '{"reports":2}'
    partition configure --policy rendezvous
    folkmoot detector set "$group" fixed-timeout
    folkmoot detector set "$group" phi-accrual
}

# Before its policy, this map had none.
map_planned() {
    request PUT "/groups/$group/map" '{"names":["acme"],"on_loss":"wait"}'
    partition configure --policy sticky-balanced
}

plugins() {
    folkmoot mount add "/configured-$PART" semaphore --config '{"permits":1}'
    folkmoot mount add "/configured-$PART" semaphore --config '{"permits":2}'
    folkmoot mount add "/replaced-$PART" counter
    folkmoot call "/replaced-$PART" add '{"amount":3}'
    folkmoot plugin install components/next-counter.wasm --name next-counter
    folkmoot mount upgrade "/replaced-$PART" next-counter
    folkmoot mount add "/unmounted-$PART" counter
    folkmoot call "/unmounted-$PART" add '{"amount":5}'
    folkmoot mount remove "/unmounted-$PART"
}

# A recipe has two builds of one version. Its name stands for the older one, which was installed again.
installations() {
    local name=barrier
    [[ $PART == early ]] || name=rate-limit
    # An empty custom section gives the second build its own digest.
    { cat "components/$name.wasm" && printf '\0\2\1b'; } > rebuilt.wasm
    folkmoot plugin install rebuilt.wasm --name "$name"
    folkmoot plugin install "components/$name.wasm"
    prints "$name" request GET "/raw/folkmoot/plugins/$(sha256sum < "components/$name.wasm" | cut -c-64)/installations"
}

# A session over HTTP has a delivery with backoff, and a leadership whose data has changed.
recipes() {
    local -x SESSION=secrets/service-$PART
    local name='"name":"'$PART'-service"' grant
    SESSION= request POST /sessions '{"timeout_ms":86400000,"program":"service"}' > "$SESSION"
    folkmoot call /queues put '{'"$name"',"items":["failing","next"]}'
    NUMBER=1 request POST /call/queues '{"operation":"take","argument":{'"$name"',"backoff":true}}' > "secrets/delivery-$PART"
    grep -q failing "secrets/delivery-$PART"
    NUMBER=2 request POST /call/elections '{"operation":"acquire","argument":{'"$name"',"id":"a"}}' > "secrets/leadership-$PART"
    grant='"token":'$(value token "secrets/leadership-$PART")',"guard":"'$(value guard "secrets/leadership-$PART")'"'
    NUMBER=3 request POST /call/elections '{"operation":"proclaim","argument":{'"$grant"',"data":"new"}}' | grep -q 200
}

# The import to `moved` has left a node out. `closed` has gone back to ZooKeeper, except for one node
# that is open again. `sources` keeps the export, which has the marker of that closing.
transfers() {
    copy() { folkmoot import --from-snapshot "sources/$PART" --subtree "/$PART" --to "/zk/$PART-$1" "${@:2}"; }
    copy moved --exclude "/$PART/plain"
    copy closed
    folkmoot export "/zk/$PART-closed" --to-snapshot "sources/closed-$PART" --to "/$PART" --close \
        --merge "sources/$PART" --accept-loss
    folkmoot export "/zk/$PART-closed/revived" --reopen
}

cluster() {
    case $PART in
    early) folkmoot cluster raise-limit mounts_max 1100 ;;
    late) folkmoot cluster raise-limit value_bytes_max 2MiB ;;
    esac
    # The audit log gets a line for this login.
    prints error request GET /nodes/zk -H "Authorization: Bearer folkmoot_$(printf '%064d' 0)"
}

# The maps are written at the same time, because the next checkpoint follows within a minute.
write() {
    local jobs=() job
    for name in waiting kept announced failed lost abandoned previous planned; do
        group=$PART-$name "map_$name" &
        jobs+=($!)
    done
    installations &
    jobs+=($!)
    plugins
    recipes
    cluster
    for job in "${jobs[@]}"; do wait "$job"; done
}

# This follows `write` of level 3, whose exports it reads, and whose short sessions must keep their detector.
finish() {
    transfers
    folkmoot detector set --default fixed-timeout
    folkmoot detector unset --default
}

# Writes two restored clusters. One waits for former leases, and an operator has ended the other's wait.
restored() {
    folkmoot backup create first.backup
    mkdir restored
    for name in waiting ended; do successor "restored/$name"; done
}

successor() (
    folkmoot restore first.backup --servers "1=$MOVED" --out "$1" --segment-bytes 8388608 \
        --wait-for-leases --former-session-timeout 24h
    "$PROGRAM" server --config "$1/server-1/server.toml" 2> /dev/null &
    trap "kill -KILL $!; wait $! 2> /dev/null || true" EXIT
    export FOLKMOOT_CONTEXT=$1/context.toml FOLKMOOT_ENDPOINTS=127.0.0.1:${MOVED#*/}
    await former-leases folkmoot cluster status
    [[ $1 == */waiting ]] || folkmoot cluster end-wait
)

"$1" > /dev/null
