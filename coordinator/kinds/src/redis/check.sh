# Starts an empty server with new files, and prints the verdict that kind/check.rs reads.
# Arguments: server, client, and the contents of redis.conf, parameters.conf and users.acl.
server=$1 client=$2
cd /tmp || exit 1
printf '%s\n' "$3" 'unixsocket /tmp/check.sock' 'logfile ""' 'loglevel warning' >redis.conf
printf '%s\n' "$4" >parameters.conf
printf '%s\n' "$5" 'user muster-check-settings on nopass +@all' >users.acl

ask() {
  "$client" -s /tmp/check.sock --user muster-check-settings --pass none --no-auth-warning "$@" 2>&1
}

verdict() {
  printf '%s\n%s\n' "$1" "$2"
  exit 0
}

"$server" /tmp/redis.conf >check.log 2>&1 &
tries=600
until [ "$(ask ping </dev/null)" = PONG ]; do
  if ! kill -0 $! 2>/dev/null; then
    wait $!
    [ $? -ne 137 ] || verdict killed
    verdict rejected "$(sed 's/^[0-9]*:[A-Z] [^#]*# //' check.log | grep -v '^WARNING\|^Reading the conf\|oO0\|just started\|^Configuration loaded\|^Server init' | tail -n 5)"
  fi
  tries=$((tries - 1))
  [ $tries -gt 0 ] || { tail -n 5 check.log; exit 1; }
  sleep 0.1
done
# A running member gets these with CONFIG SET, which refuses some that a file can set.
errors=$(sed -n 's/^[a-z]/CONFIG SET &/p' parameters.conf | ask | grep -v '^OK$\|^$')
[ -z "$errors" ] || verdict rejected "$errors"
verdict accepted
