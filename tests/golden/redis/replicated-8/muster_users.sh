# Makes the running server's users, and its login at its master, be as the files say. Never ACL LOAD: that cuts every client off.
file=/muster/users.acl
run() {
  REDISCLI_AUTH=$(cat /muster/secrets/admin) /usr/bin/redis-cli -p 6379 --user muster-admin --no-auth-warning
}
# The commands go in at standard input: passwords are in no process' arguments.
say='s/^masterauth /CONFIG SET masterauth /p; s/^user \([^ ]*\) /ACL SETUSER \1 reset /p'
default_was=$(echo 'ACL GETUSER default' | run | grep -x on)
said=$(sed -n "$say" /muster/redis.conf "$file" | run) || exit 1
# The default user cannot be deleted, and disabling it does not close its connections.
if [ "$default_was" = on ] && grep -q '^user default off' "$file"; then
  echo 'CLIENT KILL USER default' | run
fi
wrong=$(printf '%s\n' "$said" | grep -v '^OK$')
[ -z "$wrong" ] || { printf '%s\n' "$wrong" >&2; exit 1; }
for user in $(echo 'ACL USERS' | run); do
  grep -q "^user $user " "$file" || echo "ACL DELUSER $user" | run
done
