#compdef tepui
# Completes tepui in zsh. To have it in every shell, put this line into ~/.zshrc, after compinit:
#   source <(tepui completion zsh)
_tepui() {
    local -a found
    local candidate
    found=("${(@f)$(tepui complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    if [[ -z ${found[1]} ]]; then
        _files
        return
    fi
    for candidate in "${found[@]}"; do
        if [[ $candidate == *= ]]; then
            compadd -S '' -- "$candidate"
        else
            compadd -- "$candidate"
        fi
    done
}
compdef _tepui tepui
