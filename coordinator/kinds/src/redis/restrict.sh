# The probes that restrict a server and lift the restriction: restrict.sh restrict|lift. See kind/restriction.rs for the exit codes.
marker=/dev/shm/restricted failed=@FAILED@
[ "$1" = restrict ] || [ -e $marker ] || exit 1
client=$(command -v valkey-cli || command -v redis-cli)
cli() { "$client" --user muster-admin --askpass "$@" </muster/secrets/admin; }
# A server that is loading checks its replayed transactions against the ACL.
[ "$(cli ping)" = PONG ] || exit 1

if [ "$1" = lift ]; then
  sh /muster/users.sh || exit $failed
  rm $marker
  exit 1
fi

: >$marker
rules=$(cli eval '
  local rules = {}
  local function add(commands)
    for _, command in ipairs(commands) do
      local has = {}
      for _, flag in ipairs(command[3]) do has[flag.ok] = true end
      if has.write and has.denyoom then table.insert(rules, "-" .. command[1]) end
      add(command[10] or {})
    end
  end
  add(redis.call("command"))
  return table.concat(rules, " ")' 0)
case $rules in -*) ;; *) exit $failed ;; esac
# A script is not rolled back, so one that moves an item between two keys would only remove it.
rules="$rules -eval -evalsha -fcall"
users=$(cli acl list | sed -n '/^user muster-/d; s/^user \([^ ]*\) on .*/\1/p')
for user in $users; do
  # shellcheck disable=SC2086
  [ "$(cli acl setuser "$user" $rules)" = OK ] || exit $failed
done

# Only a rewrite of the append-only file frees the space of deleted keys. It first takes about as much as the data has in memory.
info=$(cli info memory persistence | tr -d '\r')
field() { echo "$info" | sed -n "s/^$1://p"; }
data=$(field used_memory) file=$(field aof_current_size)
free=$(($(stat -f -c '%a * %S' /data)))
if [ "$(field aof_rewrite_in_progress)" = 1 ]; then
  for partial in /data/temp-rewriteaof-[0-9]*.aof; do
    process=${partial##*-}
    process=${process%.aof}
    # Redis treats it as a failed rewrite, deletes the file, and waits longer before each further attempt.
    if readlink "/proc/$process/fd/"* | grep -qxF "$partial" && [ $((free + $(stat -c %s "$partial"))) -lt "$data" ]; then
      kill -KILL "$process"
    fi
  done
elif [ "$free" -gt "$data" ] && [ "${file:-0}" -gt $((data + data / 4)) ]; then
  cli bgrewriteaof >/dev/null
fi
