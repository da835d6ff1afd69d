
# Completes paths, groups and mounts from the cluster.
function __fish_folkmoot_ask_cluster
    set -l words (commandline -opc)
    command -q $words[1]; or return 1
    set -l before (string escape -- $words)
    set -l word (commandline -ct)
    set -g __fish_folkmoot_candidates (command $words[1] complete-line -- "$before $word" 2>/dev/null)
end

complete -c folkmoot -n __fish_folkmoot_ask_cluster -f -a '$__fish_folkmoot_candidates'
