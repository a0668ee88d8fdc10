# Ends the long scripts of a replica, which cannot replicate or be promoted while one runs: scripts.sh CLIENT.
# It watches for 15 s, and prints `ended` for a minute after it has ended one. A busy server does not tell its role.
client=$1 role=/tmp/muster-role ended=/tmp/muster-ended-script
cli() { "$client" --user muster-admin --askpass "$@" </muster/secrets/admin 2>/dev/null; }

watch() {
  last=$(cat "$role" 2>/dev/null) status=1
  while read -r reply; do
    case $reply in
      master | slave)
        [ "$reply" = "$last" ] || echo "$reply" >"$role"
        last=$reply status=0
        ;;
      BUSY\ *)
        if [ "$last" = slave ] && { [ "$(cli script kill)" = OK ] || [ "$(cli function kill)" = OK ]; }; then
          touch "$ended"
        fi
        ;;
    esac
  done
  return $status
}

cli -r 30 -i 0.5 role | watch || { sleep 2; exit 1; }
[ -z "$(find "$ended" -mmin -1 2>/dev/null)" ] || echo ended
