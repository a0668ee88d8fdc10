# PostgreSQL's archive_command (arguments: %p %f). Copies a WAL file into the spool, from which the backup container
# pushes it with pgBackRest. It never waits for the repository, and never fails: WAL must not fill the disk.
set -u
umask 077
source=$1 name=$2 spool=/data/spool

drop() {
    [ -e "$spool/gap" ] || touch "$spool/gap"
    echo "muster: WAL file $name is not archived: $1" >&2
    exit 0
}

# The spool may take a tenth of the disk, and must leave a tenth or 5 GiB free, whichever is less. Its first 64 MiB are always allowed.
is_full() {
    # shellcheck disable=SC2046
    set -- $(stat -f -c '%S %b %a' "$spool") $(du -sk "$spool" 2>/dev/null)
    tenth=$(($1 * $2 / 10)) free=$(($1 * $3)) used=$((${4:-0} * 1024))
    reserve=$((tenth < 5368709120 ? tenth : 5368709120))
    [ "$used" -ge 67108864 ] && { [ "$used" -ge "$tenth" ] || [ "$free" -lt "$reserve" ]; }
}

case $name in *.partial | *.backup) exit 0 ;; esac # recovery reads neither
mkdir -p "$spool" || drop "cannot create $spool"
case $name in *.history) ;; *) is_full && drop "the spool is full" ;; esac

# A segment that archive_timeout has ended is mostly zeros, which take no space in a sparse file.
incoming=$spool/incoming
if ! { cp --reflink=never --sparse=always "$source" "$incoming" && sync "$incoming" && mv "$incoming" "$spool/$name" && sync "$spool"; }; then
    rm -f "$incoming"
    drop "cannot write to $spool"
fi
