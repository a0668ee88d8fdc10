# image: muster/exporters:12
# Debian's Prometheus exporters for PostgreSQL, MariaDB and Redis. Each exporter container runs one of them.
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
# Only the binaries: the packages' dependencies serve to run them as system services.
RUN set -eu; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    cd /tmp; \
    for package in prometheus-postgres-exporter prometheus-mysqld-exporter prometheus-redis-exporter; do \
      apt-get download "$package"; \
      dpkg-deb -x "$package"_*.deb "$package"; \
      install -m 755 "$package/usr/bin/$package" /usr/bin/; \
      install -D -m 644 "$package/usr/share/doc/$package/copyright" "/usr/share/doc/$package/copyright"; \
    done
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 9187:9187
