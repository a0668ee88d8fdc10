# shellcheck shell=sh
# Usage: SECONDS SWITCH... Freezes cgroups until standard input ends. Fails if the time ends first.
limit=$1
shift

set_all() {
    version1=$1 version2=$2
    shift 2
    for switch; do
        case $switch in
        *.state) echo "$version1" >"$switch" ;;
        *) echo "$version2" >"$switch" ;;
        esac
    done
}

trap 'trap "" HUP INT PIPE TERM; set_all THAWED 0 "$@"' EXIT
trap 'exit 1' HUP INT PIPE TERM
set_all FROZEN 1 "$@"
echo
# The thaw does not wait for `timeout`, which in uutils notices an exit only every 100 ms.
timeout "$limit" sh -c 'cat; echo' | {
    read -r _
    ended=$?
    set_all THAWED 0 "$@"
    exit $ended
}
