# Completes tepui in fish. To have it in every shell:
#   tepui completion fish >~/.config/fish/completions/tepui.fish
function __tepui_complete
    set -l words (commandline -opc) (commandline -ct)
    tepui complete -- $words[2..] 2>/dev/null
end
complete -c tepui -a '(__tepui_complete)'
