# shellcheck shell=bash
# Opens TCP connections to each ADDRESS:PORT argument and prints "ADDRESS:PORT STATE MICROSECONDS" for each attempt.
# A refusal takes one round trip too, so this measures the path before anything listens there.
attempt() {
    local start=${EPOCHREALTIME/./} state=open
    { : <>"/dev/tcp/${1%:*}/${1#*:}"; } 2>&1 || state=failed
    echo "$state $((${EPOCHREALTIME/./} - ${start:-0}))"
}
export -f attempt
for endpoint; do
    for _ in 1 2 3 4 5 6 7; do
        # shellcheck disable=SC2016
        result=$(timeout 5 bash -c 'attempt "$1"' - "$endpoint")
        # Bash exposes errno only as the C library's text, which LC_ALL=C fixes.
        case $result in
        open*) echo "$endpoint open ${result##* }" ;;
        *"Connection refused"*) echo "$endpoint refused ${result##* }" ;;
        *) echo "$endpoint blocked 0" && break ;;
        esac
    done &
done
wait
