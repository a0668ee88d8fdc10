# image: muster/rclone:1.60
# rclone from Debian, and muster-copy, which `muster service copy` runs. tini reaps orphaned processes.
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
# botocore only signs requests, so its descriptions of AWS's APIs (about 80 MB) are left out.
RUN set -eu; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    echo 'path-exclude=/usr/lib/python3/dist-packages/botocore/data/*' >/etc/dpkg/dpkg.cfg.d/botocore; \
    apt-get -y --no-install-recommends install rclone python3 python3-botocore tini
COPY muster-copy /tmp/
RUN install -m 755 /tmp/muster-copy /usr/local/bin/
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /muster

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 9000:9000
ENTRYPOINT ["/usr/bin/tini", "--"]
