# shellcheck shell=sh
# Prints facts about a host as key=value lines, and changes nothing. It must work before any package is installed.
set +e
has() { command -v "$1" >/dev/null 2>&1; }
bin=/usr/local/lib/muster
state=/var/lib/muster

echo "time=$(date +%s)"
echo "kernel=$(uname -s)"
echo "hostname=$(uname -n)"
# shellcheck disable=SC1091
echo "system=$(. /etc/os-release 2>/dev/null && echo "${PRETTY_NAME:-}")"
# Cloned images share /etc/machine-id, and containers on one machine share the boot id.
echo "machine=$(cat /proc/sys/kernel/random/boot_id)/$(readlink /proc/self/ns/net)"
echo "elf=$(od -An -v -tx1 -N20 /bin/sh | tr -d ' \n')"
echo "glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null | cut -d' ' -f2)"
echo "virtualization=$(systemd-detect-virt 2>/dev/null)"
[ -d /run/systemd/system ] && echo "feature=systemd"
if [ -d /sys/module/wireguard ] || modprobe -qn wireguard || unshare -n ip link add probe type wireguard; then
    echo "feature=wireguard"
fi 2>/dev/null
for tool in apt-get dockerd docker iptables nft wg ip rsync arping gotatun; do
    has "$tool" && echo "tool=$tool"
done
[ -x "$bin/gotatun" ] && echo "tool=gotatun"
[ -x /snap/bin/docker ] && echo "feature=snap-docker"
echo "docker=$(dockerd --version 2>/dev/null | cut -d' ' -f3)"

awk 'NR > 1 { print "route=" $1, $2, $8 }' /proc/net/route
awk '/32 host LOCAL/ { print "address=" previous } { previous = $2 }' /proc/net/fib_trie
awk '$1 == "nameserver" { print "nameserver=" $2 }' /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null
uplink=$(awk '$2 == "00000000" && $8 == "00000000" { print $1; exit }' /proc/net/route)
[ -n "$uplink" ] && echo "mtu=$(cat "/sys/class/net/$uplink/mtu")"

if grep -qsx ENABLED=yes /etc/ufw/ufw.conf && has ufw; then
    echo "firewall=ufw"
elif firewall-cmd --state >/dev/null 2>&1; then
    echo "firewall=firewalld"
elif iptables -S INPUT 2>/dev/null | grep -Eq 'DROP|REJECT'; then
    echo "firewall=iptables"
else
    nft -s list ruleset 2>/dev/null | awk '
        $1 == "table" { table = $2 " " $3 }
        $1 == "chain" { chain = $2; input = 0 }
        /hook input/ { input = 1 }
        input && table !~ / muster/ && /drop|reject/ { print "firewall=nftables " table " " chain; exit }'
fi

for name in muster-agent muster-coordinator gotatun; do
    [ -f "$bin/$name" ] && echo "binary=$name $(sha256sum <"$bin/$name" | cut -d' ' -f1)"
    [ -e "$bin/$name.restart" ] && echo "restart=$name"
done
[ -f $state/agent/identity/host.json ] && echo "agent=$(tr -d '\n' <$state/agent/identity/host.json)"
if [ -f $state/coordinator/identity/node.json ]; then
    echo "coordinator=$(tr -d '\n' <$state/coordinator/identity/node.json)"
    sed 's/^/ca=/' $state/coordinator/identity/ca.pem
    [ -f $state/coordinator/admin.context.json ] && echo "feature=admin-context"
fi
true
