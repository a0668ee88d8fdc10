# shellcheck shell=sh
# Runs the step of a package upgrade that $1 names. The output goes to a file, so that a lost connection cannot stop dpkg.
trap '' HUP INT
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
log=/var/log/muster-patch.log
apt_get() { apt-get -q -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold -o Dpkg::Use-Pty=0 -o Acquire::Retries=3 "$@"; }

step() {
    echo "== $(date -u +%FT%TZ) $1"
    case $1 in
    refresh)
        # The lock timeout does not cover the package lists.
        apt_get update --error-on=any || { sleep 30 && apt_get update --error-on=any; }
        ;;
    download) apt_get --with-new-pkgs --download-only upgrade ;;
    install)
        # apt refuses to run after an interrupted dpkg, but may have the fix for a package that fails here.
        dpkg --force-confold --configure -a || true
        apt_get --with-new-pkgs upgrade && apt_get clean
        ;;
    esac
}

if ! step "$1" >>"$log" 2>&1 </dev/null; then
    tail -n 10 "$log" >&2
    echo "The full output is in $log." >&2
    exit 1
fi
