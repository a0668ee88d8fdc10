# After a whole copy the server writes beside its log until that is made anew. It ended before: its log is of the time before the copy,
# and is put aside, so that this member counts as emptied and takes the data of the others.
log=/data/appendonlydir
if [ -e $log/temp-appendonly.aof.incr ]; then
  rm -rf /data/old-log
  mv $log /data/old-log
fi
# What copies and rewrites leave behind when the server is ended by force.
rm -f /data/temp-*.rdb /data/temp-rewriteaof-*.aof
# After a power loss or a disk error, the append-only file can end with zeros in place of its last writes. The server
# refuses such a file, but loads a truncated one. A complete command ends with a newline, so this removes none.
for file in /data/appendonlydir/*.incr.aof; do
  while [ -s "$file" ]; do
    zeros=$(tail -c 65536 "$file" | od -An -v -tu1 | awk '{ for (i = 1; i <= NF; i++) n = $i ? 0 : n + 1 } END { print n + 0 }')
    [ "${zeros:-0}" -gt 0 ] || break
    echo "removing $zeros zero bytes from the end of $file" >&2
    truncate -s $(($(wc -c <"$file") - zeros)) "$file" || break
  done
done
# Starts the server as nobody's replica. Whether it leads is the platform's word; this only takes up again what was said
# before, and only while nobody else can have been told otherwise.
cli() {
  at=$1
  shift
  REDISCLI_AUTH=$(cat /muster/secrets/admin) timeout 2 /usr/bin/redis-cli -h "$at" -p 6379 --user muster-admin --no-auth-warning "$@" 2>/dev/null
}

field() {
  printf '%s\n' "$1" | tr -d '\r' | sed -n "s/^$2://p"
}

# The member that leads by a newer or the same word, or nothing; $silent and $other say what else there is.
look_around() {
  silent='' other='' lead=''
  [ -s /muster/peers ] || silent=yes
  while read -r address; do
    said=$(cli "$address" get muster:master </dev/null) && info=$(cli "$address" info replication </dev/null) || { silent=yes; continue; }
    # One that gives its role away leads again if nobody takes it.
    [ "$(field "$info" master_failover_state)" = no-failover ] || silent=yes
    epoch=${said%% *}
    [ "${epoch:-0}" -le "$1" ] || other=yes
    case $(field "$info" role) in
      master) [ "${epoch:-0}" -lt "$1" ] && other=yes || lead=$address ;;
      slave) case $(field "$info" master_host) in 127.0.0.1 | 172.31.10.17) ;; *) other=yes ;; esac ;;
      *) silent=yes ;;
    esac
  done </muster/peers
}

settle() {
  while sleep 0.3; do
    info=$(cli 127.0.0.1 info) || continue
    [ "$(field "$info" loading)" = 0 ] || continue
    [ "$(field "$info" role)" = slave ] && [ "$(field "$info" master_host)" = 127.0.0.1 ] || return 0
    own=$(cli 127.0.0.1 get muster:master) || continue
    # Without a word in its data it may have lost that: only the platform can tell.
    case $own in [0-9]*\ [0-9]*) ;; *) continue ;; esac
    look_around "${own%% *}"
    if [ -n "$lead" ]; then
      cli 127.0.0.1 replicaof "$lead" 6379
    elif [ "${own##* }" = 1 ] && [ -z "$silent$other" ]; then
      cli 127.0.0.1 replicaof no one
    fi
  done
}

settle >/dev/null &
exec /usr/bin/redis-server /muster/redis.conf
