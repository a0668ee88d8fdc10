# shellcheck shell=sh
# Usage: ROOT DIRECTORY ro|rw ARGUMENT... Runs rsync in new namespaces, with only the host's programs and DIRECTORY, at /data.
# The files and the peer are untrusted: an app can replace a directory with a link while it is being read.
set -eu
root=$1 directory=$2 access=$3
shift 3
mount -n -t tmpfs -o size=64k confined "$root"
cd "$root"
mkdir usr data dev
: >dev/null
for name in bin sbin lib lib64; do
    if [ -d "/$name" ] && [ ! -L "/$name" ]; then
        mkdir "$name"
        mount -n --bind -o ro "/$name" "$name"
    else
        ln -s "usr/$name" "$name"
    fi
done
mount -n --bind -o ro /usr usr
mount -n --bind /dev/null dev/null
mount -n --bind -o "$access,nodev,nosuid,noexec" "$directory" data
exec 3>&1
[ "$access" = rw ] || exec >&2
exec nice -n 10 chroot . setpriv --no-new-privs --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+setfcap rsync "$@"
