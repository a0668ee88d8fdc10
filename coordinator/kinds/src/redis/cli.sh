# Runs the client with Muster's own login.
REDISCLI_AUTH=$(cat /muster/secrets/admin) exec @CLIENT@ -p @PORT@ --user muster-admin --no-auth-warning "$@"
