# image: muster/haproxy:2.6
# variant: haproxy-3 muster/haproxy:3.0 BASE=${DEBIAN_13_IMAGE}
# HAProxy from Debian.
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
RUN set -eu; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    apt-get -y --no-install-recommends install haproxy; \
    groupmod -g 5000 haproxy; \
    usermod -u 5000 -d /data haproxy; \
    rm -rf /etc/haproxy /var/lib/haproxy
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster; \
    chown 5000:5000 /data

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 5000:5000
