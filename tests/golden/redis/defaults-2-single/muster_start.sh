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
# Starts the server, but neither an emptied master, whose replica would empty itself too, nor one that the others have forgotten.
nodes=/data/nodes.conf

# This member as a master with hash slots: its id, the epoch of its claim, the first of its slots; or nothing.
was_master() {
  awk '$3 ~ /myself/ && $3 ~ /master/ && NF > 8 { split($9, range, "-"); print $1, $7, range[1] }' "$nodes" 2>/dev/null
}

# Only the log counts: with it switched on the server never reads a dump.rdb, which an earlier full copy may have left.
has_data() {
  [ -n "$(find /data/appendonlydir -maxdepth 1 \( -name '*.rdb' -o -name '*.aof' \) -size +0 2>/dev/null | head -n 1)" ]
}

# The nodes that the member at this address knows.
known_at() {
  REDISCLI_AUTH=$(cat /muster/secrets/admin) timeout 2 /usr/bin/redis-cli -h "$1" -p 6379 --user muster-admin \
    --no-auth-warning cluster nodes 2>/dev/null
}

# Whether somebody else holds the slot under a later claim. An earlier one does not count: a replica that failed over
# twice in a short time can call itself master on the votes of the first time, until the others tell it better.
is_led_by_another() {
  awk -v id="$1" -v epoch="$2" -v slot="$3" '
    $1 != id && $7 + 0 > epoch + 0 {
      for (i = 9; i <= NF; i++) {
        if (split($i, range, "-") == 1) range[2] = range[1]
        if (range[1] ~ /^[0-9]+$/ && range[1] + 0 <= slot + 0 && slot + 0 <= range[2] + 0) found = 1
      }
    }
    END { exit !found }'
}

was_replaced() {
  while read -r address; do
    known_at "$address" | is_led_by_another "$@" && return 0
  done </muster/peers
  return 1
}

# Whether a member that answers does not know this one, and knows who leads in its place. Strangers are not told of that: with the
# one that leads out of reach it would take writes again.
was_forgotten() {
  while read -r address; do
    known=$(known_at "$address")
    echo "$known" | grep -q "^$1 " && return 1
    echo "$known" | is_led_by_another "$@" && return 0
  done </muster/peers
  return 1
}

# Why it does not start yet.
why_not() {
  if was_forgotten "$@"; then
    echo "another member has taken this one's place, and the others have forgotten it: it takes no writes any more"
  elif ! has_data && ! was_replaced "$@"; then
    echo "this member was a master with hash slots and its data is gone: it waits until another one was elected"
  fi
}

claim=$(was_master)
told=''
# shellcheck disable=SC2086 # three words
while [ -n "$claim" ] && why=$(why_not $claim) && [ -n "$why" ]; do
  [ "$why" = "$told" ] || echo "$why" >&2
  told=$why
  sleep 1
done
exec /usr/bin/redis-server /muster/redis.conf
