# shellcheck shell=sh
# Installs the Debian packages given as arguments. The output goes to a file, so that a lost connection cannot stop dpkg.
trap '' HUP INT
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
log=/var/log/muster-install.log
apt_get() { apt-get -q -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold "$@"; }

install_packages() {
    # A new server often runs its own update at first boot, and the lock timeout does not cover the package lists.
    for _ in 1 2 3 4 5 6; do
        apt_get update && break
        sleep 10
    done
    packages=
    for package; do
        # Before Debian 13, and on Ubuntu, docker.io contains the client.
        if [ "$package" = docker-cli ] && ! apt-cache show docker-cli 2>/dev/null | grep -q '^Package:'; then
            continue
        fi
        # docker.io only recommends these, but cannot pull, or start a container on an AppArmor kernel, without them.
        if [ "$package" = docker.io ]; then
            packages="$packages ca-certificates"
            grep -qs Y /sys/module/apparmor/parameters/enabled && packages="$packages apparmor"
        fi
        packages="$packages $package"
    done
    dpkg --force-confold --configure -a || true
    # shellcheck disable=SC2086
    apt_get --no-install-recommends --no-remove install $packages
}

case " $* " in
*" docker.io "*)
    if [ ! -e /etc/docker/daemon.json ]; then
        mkdir -p /etc/docker
        echo '{ "live-restore": true }' >/etc/docker/daemon.json
    fi
    ;;
esac
if ! install_packages "$@" >"$log" 2>&1 </dev/null 9>&-; then
    tail -n 10 "$log" >&2
    echo "The full output is in $log." >&2
    exit 1
fi
