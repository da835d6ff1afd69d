# Completes paths, groups and mounts from the cluster, and all else from the definitions.
_folkmoot() {
    local found typed="${words[1,CURRENT-1]} $QIPREFIX$PREFIX"
    if ! found=$("${(Q)words[1]}" complete-line -- "$typed" 2>/dev/null); then
        _folkmoot_definitions "$@"
        return
    fi
    local -a candidates=(${(f)found})
    compadd -- ${candidates:#*/}
    compadd -S '' -- ${(M)candidates:#*/}
    (( $#candidates ))
}
