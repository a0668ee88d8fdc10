# once SLOT FROM TO: of keys that are at both ends only the one at FROM, who answers for the hash slot, stays. Clients that did not find
# them there, because it had just been elected, wrote them anew. The tool gives up at the first such key.
once() {
  there='if redis.call("EXISTS", KEYS[1]) == 1 then return KEYS[1] end'
  $client -h "$3" --no-raw cluster getkeysinslot "$1" 100000 | sed -n "s/^ *[0-9]*) \"/asking\neval '$there' 1 \"/p" |
    $client -h "$2" --no-raw | sed -n 's/^"/asking\ndel "/p' | $client -h "$3" >/dev/null
}
# stray SLOT ID FROM TO ELSEWHERE: a third master may have keys of the hash slot, too: it was elected before it heard that they had moved
# to FROM, whose node is ID. Those that one of the two has go.
stray() {
  [ "$($client -h "$5" cluster countkeysinslot "$1")" != 0 ] || return 0
  $client -h "$5" cluster setslot "$1" importing "$2" >/dev/null
  once "$1" "$3" "$5"
  once "$1" "$4" "$5"
  $client -h "$5" cluster setslot "$1" stable >/dev/null
}
