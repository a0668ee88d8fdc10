# Applies parameters.conf to the running server. A parameter that it rejects does not keep the others from being applied.
replies=$(sed 's/^/CONFIG SET /' /muster/parameters.conf | sh /muster/cli.sh) || exit 1
errors=$(printf '%s\n' "$replies" | grep -v -e '^OK$' -e '^$')
[ -z "$errors" ] || { printf '%s\n' "$errors" >&2; exit 1; }
