# image: muster/mariadb:10.11
# variant: mariadb-11 muster/mariadb:11.8 BASE=${DEBIAN_13_IMAGE}
# MariaDB and Galera from Debian, and muster-mariadb, which supervises the server. tini reaps orphaned processes.
ARG DEBIAN_IMAGE=debian:12-slim
ARG DEBIAN_13_IMAGE=debian:13-slim
ARG BASE=${DEBIAN_IMAGE}

FROM ${BASE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
# The user is created first so that the package adopts its fixed id. All settings come from the member's own files.
RUN set -eu; \
    groupadd -g 3306 mysql; \
    useradd -u 3306 -g 3306 -d /data -s /usr/sbin/nologin -M mysql; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    apt-get -y --no-install-recommends install mariadb-server mariadb-backup galera-4 galera-arbitrator-4 \
      socat rsync procps iproute2 tini python3 python3-pymysql; \
    rm -rf /etc/mysql /var/lib/mysql; \
    find /usr/bin /usr/sbin -name 'my*test*' -delete; \
    rm -rf /usr/share/mysql/mysql-test /usr/lib/mysql/plugin/ha_rocksdb.so /usr/bin/mariadb-embedded
# The source of the time zone tables. Debian 13 has names such as US/Eastern in a package of their own.
RUN apt-get -y --no-install-recommends install $(apt-cache pkgnames tzdata)
COPY muster-mariadb /tmp/
RUN install -m 755 /tmp/muster-mariadb /usr/local/bin/
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster; \
    chown 3306:3306 /data

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 3306:3306
ENTRYPOINT ["/usr/bin/tini", "--"]
