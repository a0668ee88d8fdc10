# image: muster/backup:3
# variant: backup-postgres-15 muster/backup:3-postgres-15 PARENT=muster/postgres:15 PACKAGES=pgbackrest,python3-seccomp,zstd
# variant: backup-postgres-17 muster/backup:3-postgres-17 PARENT=muster/postgres:17 PACKAGES=pgbackrest,python3-seccomp,zstd
# variant: backup-postgres-18 muster/backup:3-postgres-18 PARENT=muster/postgres:18 PACKAGES=pgbackrest,python3-seccomp,zstd
# variant: backup-mariadb-10 muster/backup:3-mariadb-10.11 PARENT=muster/mariadb:10.11 PACKAGES=rclone RESTIC=yes
# variant: backup-mariadb-11 muster/backup:3-mariadb-11.8 PARENT=muster/mariadb:11.8 OLD_PARENT=muster/mariadb:10.11 PACKAGES=rclone RESTIC=yes
# variant: backup-redis-7 muster/backup:3-redis-7.0 PARENT=muster/redis:7.0 PACKAGES= RESTIC=yes
# variant: backup-redis-8 muster/backup:3-redis-8.0 PARENT=muster/redis:8.0 PACKAGES= RESTIC=yes
# variant: backup-valkey muster/backup:3-valkey-8.1 PARENT=muster/valkey:8.1 PACKAGES= RESTIC=yes
# muster-backup and Debian's backup tools. The variants extend an engine's image, so that a restore is checked with the
# server, extensions and locales that wrote the data.
ARG DEBIAN_13_IMAGE=debian:13-slim
ARG PARENT=${DEBIAN_13_IMAGE}
ARG OLD_PARENT=${DEBIAN_13_IMAGE}
ARG PACKAGES=pgbackrest,rclone,restic,zstd
ARG RESTIC=no

# Debian 12's restic cannot tell a failed dump from a complete one (--stdin-from-command), so all images use Debian 13's.
FROM ${DEBIAN_13_IMAGE} AS restic
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
RUN set -eu; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /etc/apt/sources.list.d/debian.sources >/tmp/debian.sources; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    apt-get update --error-on=any; \
    cd /tmp; \
    apt-get download restic; \
    dpkg-deb -x restic_*.deb /restic

# A MariaDB backup can be prepared only by its own version of mariadb-backup.
FROM ${OLD_PARENT} AS previous
USER 0:0
RUN set -eu; \
    mkdir /previous; \
    [ -x /usr/bin/mariadb-backup ] || exit 0; \
    mkdir /previous/mariadb-10.11; \
    cp -L /usr/bin/mariadb-backup $(ldd /usr/bin/mariadb-backup | grep -o '/[^ ]*') /previous/mariadb-10.11/

FROM ${PARENT} AS build
USER 0:0
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
ARG PACKAGES
# botocore only signs requests, so its descriptions of AWS's APIs (about 90 MB) are left out.
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources; \
    apt-get update --error-on=any; \
    case $PACKAGES in *pgbackrest*) \
      (cd /tmp; apt-get download pgbackrest; dpkg-deb -R pgbackrest_*.deb pgbackrest; \
       rm -f pgbackrest/DEBIAN/p*; \
       sed -i -E '/^Depends:/ s/postgresql-common[^,]*, //' pgbackrest/DEBIAN/control; \
       dpkg-deb -Znone -b pgbackrest trimmed.deb) ;; \
    esac; \
    echo 'path-exclude=/usr/lib/python3/dist-packages/botocore/data/*' >/etc/dpkg/dpkg.cfg.d/botocore; \
    apt-get -y --no-install-recommends install ca-certificates python3 python3-botocore tini \
      $(echo "$PACKAGES" | sed 's/,/ /g; s|pgbackrest|/tmp/trimmed.deb|')
COPY --from=restic /restic/usr/bin/restic /tmp/restic
COPY --from=previous /previous/ /opt/
ARG RESTIC
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    [ "$RESTIC" = no ] || { mv /tmp/restic /usr/bin/; restic version; }; \
    printf '#!/bin/sh\nexec python3 -m muster_backup "$@"\n' >/usr/local/bin/muster-backup; \
    chmod 755 /usr/local/bin/muster-backup; \
    for binary in /usr/lib/postgresql/*/bin/*; do [ ! -e "$binary" ] || ln -s "$binary" /usr/local/bin/; done; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /muster /work

# No layer's history records a build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8 PYTHONPATH=/opt/muster-backup PYTHONDONTWRITEBYTECODE=1
USER 9480:9480
ENTRYPOINT ["/usr/bin/tini", "--"]
COPY muster_backup /opt/muster-backup/muster_backup
LABEL muster.recipe=1
