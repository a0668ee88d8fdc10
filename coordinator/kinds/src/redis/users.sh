# Makes the running server's users, and its login at its master, be as the files say. Never ACL LOAD: that cuts every client off.
file=/muster/users.acl
run() {
  REDISCLI_AUTH=$(cat /muster/secrets/admin) @CLIENT@ -p @PORT@ --user muster-admin --no-auth-warning
}
# The commands go in at standard input: passwords are in no process' arguments.
say='s/^masterauth /CONFIG SET masterauth /p; s/^user \([^ ]*\) /ACL SETUSER \1 reset /p'
said=$(sed -n "$say" /muster/redis.conf "$file" | run) || exit 1
wrong=$(printf '%s\n' "$said" | grep -v '^OK$')
[ -z "$wrong" ] || { printf '%s\n' "$wrong" >&2; exit 1; }
for user in $(echo 'ACL USERS' | run); do
  grep -q "^user $user " "$file" || echo "ACL DELUSER $user" | run
done
