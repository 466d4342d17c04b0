# Completes tepui in bash. To have it in every shell, put this line into ~/.bashrc:
#   source <(tepui completion bash)
_tepui() {
    local line=${COMP_LINE:0:COMP_POINT} words typed
    # COMP_WORDS is split at = and :, which stand within words here.
    read -ra words <<<"$line"
    [[ $line == *[[:space:]] ]] && words+=('')
    typed=${words[-1]}
    mapfile -t COMPREPLY < <(tepui complete -- "${words[@]:1}" 2>/dev/null)
    if [[ $typed == *[=:]* ]]; then
        # bash puts the answer behind the last of these.
        COMPREPLY=("${COMPREPLY[@]#"${typed%"${typed##*[=:]}"}"}")
        [[ ${COMPREPLY[*]} ]] || COMPREPLY=()
    fi
    [[ ${COMPREPLY[0]-} == *= ]] && compopt -o nospace
    return 0
}
complete -o default -F _tepui tepui
