# image: muster/pgbouncer:1.24
# PgBouncer from Debian.
ARG DEBIAN_13_IMAGE=debian:13-slim

FROM ${DEBIAN_13_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
# The package depends on Debian's cluster wrappers and their Perl only for its system user, so those are left out.
RUN set -eu; \
    groupadd -g 5432 postgres; \
    useradd -u 5432 -g 5432 -d /data -s /usr/sbin/nologin -M postgres; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    cd /tmp; \
    apt-get download pgbouncer; \
    dpkg-deb -R pgbouncer_*.deb package; \
    sed -i -E '/^Depends:/ s/(, postgresql-common[^,]*| postgresql-common[^,]*,)//' package/DEBIAN/control; \
    rm package/DEBIAN/p*; \
    dpkg-deb -Znone -b package trimmed.deb; \
    apt-get -y --no-install-recommends install ./trimmed.deb; \
    rm -rf /etc/pgbouncer
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster; \
    chown 5432:5432 /data

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 5432:5432
