# Runs the client with Muster's own login.
REDISCLI_AUTH=$(cat /muster/secrets/admin) exec /usr/bin/redis-cli -p 6379 --user muster-admin --no-auth-warning "$@"
