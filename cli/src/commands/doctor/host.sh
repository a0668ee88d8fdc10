# shellcheck shell=sh
# Prints a host's part of a bug report. It reads no configuration, and no container's environment or log.
show() {
    echo "== $*"
    timeout 60 "$@" 2>&1 </dev/null || echo "exit code $?"
}
show uname -srm
show cat /etc/os-release /proc/loadavg /proc/meminfo
show df -h /var/lib/muster /var/lib/docker
show docker ps --all --filter name=muster- --format '{{.Names}} {{.Image}} {{.Status}}'
show /usr/local/lib/muster/muster-agent doctor
for unit in muster-agent muster-coordinator muster-mesh; do
    show journalctl --no-pager --utc -n 2000 -u "$unit"
done
