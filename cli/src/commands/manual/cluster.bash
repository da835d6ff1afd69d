# Completes paths, groups and mounts from the cluster, and all else from the definitions.
_folkmoot() {
    local line=${COMP_LINE:0:COMP_POINT} found candidate
    line=${line:-${COMP_WORDS[*]:0:COMP_CWORD+1}}
    if ! found=$("$1" complete-line --bash="$2" -- "$line" 2>/dev/null); then
        _folkmoot_definitions "$@"
        return
    fi
    COMPREPLY=()
    while IFS= read -r candidate; do
        [[ -n $candidate ]] && COMPREPLY+=("$candidate")
    done <<<"$found"
    compopt +o default +o bashdefault 2>/dev/null
    [[ $found == */ ]] && compopt -o nospace 2>/dev/null
    return 0
}
