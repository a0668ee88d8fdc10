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
