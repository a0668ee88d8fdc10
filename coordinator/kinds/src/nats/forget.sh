# Takes a server off the list that the others keep, by its id there ($1): streams that it had get another one. They take that from
# the platform's own login only, and the image has no program for it but this shell.
[[ $(<"$2") =~ user:\ \"system\",\ password:\ \"([^\"]+)\" ]] || { echo "no login in $2"; exit 1; }
ask="{\"peer\":\"\",\"peer_id\":\"$1\"}"
exec 3<>"/dev/tcp/127.0.0.1/$3" || exit 1
printf 'CONNECT {"verbose":false,"user":"system","pass":"%s"}\r\nSUB answer.%s 1\r\nPUB $JS.API.SERVER.REMOVE answer.%s %d\r\n%s\r\n' \
  "${BASH_REMATCH[1]}" "$1" "$1" ${#ask} "$ask" >&3
while read -r -t 5 line <&3; do
  case $line in
    *'"success":true'*) exit 0 ;;
    *'"error"'* | -ERR*) echo "$line"; exit 1 ;;
  esac
done
echo "no answer"
exit 1
