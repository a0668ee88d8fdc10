# image: prom/prometheus:v3.13.5
# A stand-in: Prometheus 3 and promtool from Debian testing, which has an older release, at the paths of the official image.
# parent: busybox
ARG PARENT
ARG DEBIAN_TESTING_IMAGE=debian:forky-slim

FROM ${DEBIAN_TESTING_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
WORKDIR /tmp
RUN set -eu; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /etc/apt/sources.list.d/debian.sources >debian.sources; \
    mv debian.sources /etc/apt/sources.list.d/; \
    apt-get update --error-on=any; \
    apt-get download prometheus promtool; \
    for package in ./*.deb; do dpkg-deb -x "$package" unpacked; done; \
    unpacked/usr/bin/prometheus --version | grep -F 'version 3.'; \
    install -D -t /out/bin unpacked/usr/bin/prometheus unpacked/usr/bin/promtool; \
    for library in $(ldd /out/bin/prometheus | grep -o '/[^ ]*'); do install -D "$library" "/out$library"; done; \
    mkdir -p /out/usr/share /out/etc /out/prometheus; \
    cp -a unpacked/usr/share/prometheus /out/usr/share/; \
    echo 'nobody:x:65534:65534::/home:/bin/false' >/out/etc/passwd; \
    echo 'nobody:x:65534:' >/out/etc/group; \
    rm -rf ./*.deb unpacked /var/lib/apt/lists/*

FROM ${PARENT}
COPY --from=build /out /
COPY --from=build --chown=65534:65534 /out/prometheus /prometheus
USER nobody
EXPOSE 9090
VOLUME ["/prometheus"]
WORKDIR /prometheus
ENTRYPOINT ["/bin/prometheus"]
CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
