# Raises archive_timeout while the backup container archives the open WAL segment, for which it renews a lease every minute.
# Without the lease, the value in patroni.yml applies again. The agent runs this script as a probe.
set -eu
umask 077
data=/data/pgdata lease=/data/spool/tail-lease lease_seconds=75
# In memory, so that neither a restart nor a copy of the data directory keeps the value.
setting=/run/postgresql/archive-timeout.conf
include="include_if_exists = '$setting'"
# Each server process would log a missing file.
[ -e "$setting" ] || : >"$setting"

# Before the server accepts connections, Patroni may still be writing the data directory.
case $(sed -n 8p "$data/postmaster.pid" 2>/dev/null) in ready* | standby*) ;; *) exit 0 ;; esac
server=$(head -n 1 "$data/postmaster.pid")
grep -qsx postgres "/proc/$server/comm" || exit 0

age=$(($(date +%s) - $(stat -c %Y "$lease" 2>/dev/null || echo 0)))
wanted=''
[ "${age#-}" -ge "$lease_seconds" ] || wanted="archive_timeout = '1h'"

# Only this file overrides Patroni's. ALTER SYSTEM replaces the directive with the value that it included.
auto=$data/postgresql.auto.conf
if ! grep -qsxF "$include" "$auto"; then
    { [ ! -e "$auto" ] || sed '/^archive_timeout = /d' "$auto"; echo "$include"; } >"$auto.muster"
    sync "$auto.muster"
    mv "$auto.muster" "$auto"
elif [ "$(cat "$setting")" = "$wanted" ]; then
    exit 0
fi
echo "$wanted" >"$setting.new"
mv "$setting.new" "$setting"
kill -HUP "$server"
