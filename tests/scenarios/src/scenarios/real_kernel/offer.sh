# shellcheck shell=sh
# Makes a local apt repository with one package.
repository=/tmp/repository
work=/tmp/package
rm -rf $repository $work
mkdir -p $repository

publish() {
    dpkg-deb -Znone -b $work $repository/package.deb >/dev/null
    cd $repository || exit
    dpkg-deb -f package.deb >Packages
    printf 'Filename: ./package.deb\nSize: %s\nSHA256: %.64s\n' "$(wc -c <package.deb)" "$(sha256sum package.deb)" >>Packages
    printf 'Suite: local-security\nDate: %s\nSHA256:\n %.64s %s Packages\n' "$(date -uR)" "$(sha256sum Packages)" "$(wc -c <Packages)" >Release
    echo "deb [trusted=yes] copy:$repository ./" >"$1"
}

# host NAME VERSION POSTINST
host() {
    mkdir -p $work/DEBIAN
    printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' "$1" "$2" >$work/DEBIAN/control
    printf '#!/bin/sh\n%s\n' "$3" >$work/DEBIAN/postinst
    chmod 755 $work/DEBIAN/postinst
    publish /etc/apt/sources.list
}

# postgres SUFFIX [broken]: Debian's package with a higher version. Runs in the builder's base image.
postgres() {
    cd /tmp || exit
    echo "deb ${DEBIAN_MIRROR:-http://deb.debian.org/debian} trixie main" >$repository/sources.list
    echo "deb ${DEBIAN_SECURITY_MIRROR:-http://deb.debian.org/debian-security} trixie-security main" >>$repository/sources.list
    echo "Dir::Etc::sourcelist \"$repository/sources.list\";" >>"$APT_CONFIG"
    apt-get -o Dir::Etc::sourceparts=- update
    apt-get -o Dir::Etc::sourceparts=- download postgresql-17
    dpkg-deb -R postgresql-17_*.deb $work
    sed -i "/^Version:/ s/\$/$1/" $work/DEBIAN/control
    [ $# = 1 ] || cp /usr/bin/false $work/usr/lib/postgresql/17/bin/postgres
    publish $repository/sources.list
    rm -r $work /tmp/*.deb /var/lib/apt/lists/*
}
