# shellcheck shell=sh
# Prints what an upgrade of this host's packages would do, according to its present package lists. Changes nothing.

# Whether a process outside containers runs code that an upgrade has replaced. Debian restarts few daemons, and sets no flag for them.
runs_replaced_code() {
    grep -lsE ' r-xp .* /(usr/)?(lib[^/]*|s?bin)/.* \(deleted\)$' /proc/[0-9]*/maps | while read -r maps; do
        # shellcheck disable=SC3013 # dash has -ef
        if [ "${maps%/maps}/root" -ef / ]; then echo "$maps"; fi
    done | grep -q .
}

if command -v apt-get >/dev/null; then
    export LC_ALL=C
    # Each `apt-get update` touches `partial`, even if no list has changed.
    echo "Listed $(stat -c %Y /var/lib/apt/lists/partial 2>/dev/null || echo 0)"
    # Debian creates the flag for a kernel only if unattended-upgrades is installed.
    booted=$(sed -n 's/^btime //p' /proc/stat)
    if [ -e /run/reboot-required ] || [ -n "$(find /boot/ -maxdepth 1 -name 'vmlinuz-*' -newerct "@$booted" 2>/dev/null)" ] ||
        runs_replaced_code; then
        echo Reboot
    fi
    reboots=false at=now
    eval "$(apt-config shell reboots Unattended-Upgrade::Automatic-Reboot/b at Unattended-Upgrade::Automatic-Reboot-Time)"
    if [ "$reboots" = true ] && command -v unattended-upgrade >/dev/null; then
        echo "Scheduled $at"
    fi
    nice -n 19 apt-get -qq --simulate -o Dir::Cache::pkgcache= --with-new-pkgs upgrade </dev/null
fi
