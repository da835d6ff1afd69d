#!/usr/bin/env bash
# Usage: level_3.sh FUNCTION
#
# Writes state of feature level 3 for the part $PART, with the program $PROGRAM and the release's `bin`.
source "$(dirname "$0")/common.sh"

map_moves() {
    followed 9
    folkmoot member safe-to-stop "$group" b --for 1h
    join c d
    partition move 1 c d # no new replica is ready
    partition move 2 c d # one of two is ready
    partition move 3 c b # revoking, for a new replica
    partition move 4 b a # revoking, for the follower
    partition move 5 a c # only the follower changes
    member b decline unready 6
    partition move 7 c d # complete
    partition move 8 c d
    partition cancel 8
    member c obey '[237]'
    member d obey 7
    member a await release 3
    member a obey 7
    folkmoot member cordon "$group" b
}

# The member `a` goes offline in each role.
map_offline() {
    followed 6
    join c
    partition move 1 b a # follower
    partition move 4 b c
    partition move 5 b c
    settle "$group" a b c
    partition move 2 c b # owner, while another member prepares
    partition move 3 c b # owner that has to release
    partition move 4 a c # next owner, for which the present one has to release
    partition move 5 a c # next owner that prepares
    member c obey 3
    member a obey 4
    member b await release
    member a crash
}

# Partitions without followers: `a` is offline, and `b` has returned.
map_unowned() {
    owned 4
    join b c
    partition move 1 b
    partition move 3 c
    settle "$group" a b c
    partition move 2 c
    member a crash
    member b crash
    join b
    member b await prepare
}

map_new() {
    join a
    create --name first
    member a await prepare
}

map_declined() {
    followed 3
    join c
    member a decline give-back 0
    member c await prepare
    member a decline unserved 1
    member b decline failed 2
    member c await prepare 2
}

# The members are avoided for the other reasons. That of `slow` has run out.
map_sick() {
    owned 1
    join slow
    partition configure --prepare-timeout 0.1 --revoke-timeout 0
    partition move 0 slow
    await avoided-not-ready members
    partition configure --prepare-timeout 24h
    for _ in 1 2 3; do
        join flapping
        member flapping crash
    done
    join flapping
    while prints avoided-not-ready members; do sleep 0.2; done
}

# The cluster takes a partition by force, after the owner's lease.
map_forced() {
    join a
    create --ranges 1 --readiness false
    partition configure --revoke-timeout 0
    member a await own
    member stuck join 5000
    partition move 0 stuck
    settle "$group" a stuck
    partition move 0 a
    beat() { member stuck tasks && members; }
    await avoided-no-release beat
    member stuck crash
}

# One move of a drain has begun, and a limit delays the others.
map_drain() {
    owned 3
    partition configure --max-moves 1
    join b
    folkmoot member drain "$group" a
    await max-moves note waiting
}

map_balance() {
    owned 2 --policy sticky-balanced
    join b
    member b await prepare
}

map_approval() {
    owned 2
    join b
    partition configure --policy sticky-balanced --approval-percent 0
    await 'first plan' partition map
}

map_ranges() {
    followed 8
    join c
    partition split 0 --at 0800000000000000,1000000000000000 # into 8, 9 and 10
    partition merge 6 7                                      # into 11
    partition move 2 c b
    partition move 4 c b
    settle "$group" a b c
    partition move 9 c b          # a part of a split
    partition merge 1 2 --no-wait # preparing
    partition merge 3 4 --no-wait # revoking
    member c obey 3
    member a await release
}

# A policy splits a range around a hot key, and reports that key.
map_hot() {
    owned 1 --policy auto-shard --min-partitions 1 --max-partitions 32
    join b
    report() {
        local -x SESSION=hot-$PART
        local task ids load hash=4000000000000000 route=/groups/$group/members/a
        echo "\"session\":\"$(cut -d' ' -f1 "secrets/member-$group-a")\"" > "$SESSION"
        for task in $(member a tasks); do
            ids=$(grep -Eo '"(partition|token)":[0-9]+' <<< "$task" | paste -sd,) load=100000
            [[ $hash < $(value first <<< "$task") || $hash > $(value last <<< "$task") ]] && load=5000
            request POST "$route/loads" '{"loads":[{'"$ids"',"load":'$load'}]}'
            ((load == 5000)) || request POST "$route/samples" \
                '{"ranges":[{'"$ids"',"samples":[{"hash":"'$hash'","weight":90,"before":10}]}]}'
        done
        sleep 1
        note hot-keys
    }
    await '"hash":' report
    partition freeze
}

access() {
    cat > "access/$PART-3.toml" << END
[role.lend-$PART]
members = ["shop/$PART"]
manage = ["plugin:lent.$PART"]

[quota.steps-$PART]
on = ["group:steps.$PART*"]
bytes = "1 GiB"

[quota.unfinished-$PART]
on = ["/zk/unfinished-$PART"]
nodes = 1005
END
    folkmoot auth apply access
    folkmoot certificate client --name "pay/$PART-left" --authority cluster --out "secrets/left-$PART"
    folkmoot certificate 1 --authority cluster --out "secrets/server-$PART"
    folkmoot auth revoke "pay/$PART-left" "secrets/server-$PART/server.pem"
    prints access-denied as_team backup create refused.backup

    # A team abandons a component that others use. An empty custom section gives it its own digest.
    { cat components/counter.wasm && printf '\0\2\1%.1s' "$PART"; } > lent.wasm
    as_team plugin install lent.wasm --name "lent.$PART"
    folkmoot mount add "/lent-$PART" "lent.$PART"
    as_team plugin remove "lent.$PART"

    folkmoot member retention "$PART-former" forever
    folkmoot group remove "$PART-former"
    folkmoot cluster add "$FREE" --observer --authority cluster --out "$PART.join" > "observer-$PART"
}

# A join token lasts for an hour at most, and the server in a test must have no peer.
remove_observer() { folkmoot cluster remove "$(value server "observer-$PART")"; }

# The directory `sources` keeps ZooKeeper's files, so that the tests can repeat the imports.
imports() {
    mkdir -p sources
    folkmoot create "/zk/$PART/plain" one
    folkmoot create "/zk/$PART/revived" one
    folkmoot create "/zk/$PART/timed" --ttl 297840h
    folkmoot export "/zk/$PART" --to-snapshot "sources/$PART" --accept-loss
    copy() { folkmoot import --from-snapshot "sources/$PART" --subtree "/$PART" --to "/zk/$PART-$1" "${@:2}"; }
    copy overwritten
    folkmoot set "/zk/$PART-overwritten/plain" two
    folkmoot delete "/zk/$PART-overwritten/revived"
    folkmoot create "/zk/$PART-overwritten/foreign"
    copy overwritten --overwrite
    copy changed
    folkmoot set "/zk/$PART-changed/plain" two

    # A quota refuses the second call of this import.
    echo '{"path":"/zk/many","nodes":[{"path":"/zk/many","data":""}'"$(seq -f ',{"path":"/zk/many/%g","data":""}' 1010)]}" | folkmoot import -
    folkmoot export /zk/many --to-snapshot "sources/many-$PART"
    folkmoot delete -r /zk/many
    prints quota-exceeded folkmoot import --from-snapshot "sources/many-$PART" --subtree /many --to "/zk/unfinished-$PART"
}

# Leaves a large map half created, and another one half removed. The planted bug stops the steps.
suspend_steps() {
    folkmoot partition create "steps.$PART-removed" --ranges 4097
    "$PROGRAM" partition create "steps.$PART-created" --timeout 600 --session-timeout 24h \
        $(seq -f --name=%g 2048) --name doomed > /dev/null 2>&1 &
    echo $! > creator
    trap "kill -KILL $!" EXIT
    await hidden-maps folkmoot ls /folkmoot/suspended
    folkmoot partition remove "steps.$PART-removed"
    # The maps take turns until the bug strikes again.
    lift
    await hidden-maps folkmoot ls /folkmoot/suspended
}

lift() { folkmoot delete "/folkmoot/suspended/$(folkmoot ls /folkmoot/suspended | grep -o 'hidden-maps-[0-9a-f]*')"; }

resume_steps() {
    folkmoot session expire --now "$(folkmoot session list | grep -o "{[^{}]*\"pid\":$(cat creator)," | value id)"
    lift
}

# The maps are written at the same time, because the next checkpoint follows within a minute.
write() {
    local jobs=() job
    for name in hot sick forced moves offline unowned new declined drain balance approval ranges; do
        group=$PART-$name "map_$name" &
        jobs+=($!)
    done
    access
    imports
    for job in "${jobs[@]}"; do wait "$job"; done
    folkmoot partition create "$PART-large" --ranges 2049
}

"$1" > /dev/null
