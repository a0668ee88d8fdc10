# image: muster/busybox:1.35
# A static BusyBox and nothing else: the demo application (httpd, nc, wget, sh).
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
RUN set -eu; \
    apt-get update --error-on=any; \
    apt-get -y --no-install-recommends install busybox-static; \
    mkdir -p /out/etc /out/tmp /out/run /out/data /out/muster /out/bin /out/www; \
    echo 'app:x:10001:10001::/data:/bin/sh' >/out/etc/passwd; \
    echo 'app:x:10001:' >/out/etc/group; \
    chmod 1777 /out/tmp; \
    chown 10001:10001 /out/data; \
    cp /bin/busybox /out/bin/; \
    for applet in $(busybox --list); do [ "$applet" = busybox ] || ln -s busybox "/out/bin/$applet"; done

FROM scratch
COPY --from=build /out /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 10001:10001
