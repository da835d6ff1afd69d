# The functions that the scripts of all feature levels share.
set -eEu
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR

folkmoot() { "$PROGRAM" --output json --timeout 60 "$@"; }
as_team() { FOLKMOOT_TOKEN=$(cat "secrets/shop-$PART") folkmoot "$@"; }
prints() { [[ $("${@:2}" 2>&1 || true) == *"$1"* ]]; }
# Repeats a command until it prints the text $1.
await() {
    local deadline=$((SECONDS + 60))
    until prints "$@"; do
        ((SECONDS < deadline)) || { echo "no $1 in $("${@:2}")" >&2 && false; }
        sleep 0.1
    done
}

# These functions act on the group $group.
partition() { folkmoot partition "$1" "$group" "${@:2}"; }
member() { command member "$group" "$@"; }
join() { for id; do member "$id" join; done; }
note() { request GET "/raw/folkmoot/groups/$group/$1"; }
members() { request GET "/groups/$group"; }
create() { partition create --offline-delay 24h --prepare-timeout 24h --revoke-timeout 24h "$@"; }
# Creates $1 ranges that `a` owns.
owned() {
    join a
    create --ranges "$@"
    settle "$group" a
}
# Creates $1 ranges that `a` owns, and `b` follows.
followed() {
    owned "$1" --replicas 2
    join b
    member b await prepare "$1"
    member b obey
}
