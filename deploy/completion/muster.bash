# Completion of `muster` for bash: copy to /usr/share/bash-completion/completions/muster. Always matches the installed
# version, because `muster` itself prints it.
source <(muster completion bash)
