# image: muster/writer:0.1.0
# The writer that drills run. The builder adds the binary `muster-writer` to the context. It may have been linked
# against a newer glibc than Debian 12 has, hence the newer base.
ARG WRITER_BASE_IMAGE=debian:13-slim

FROM ${WRITER_BASE_IMAGE} AS build
COPY muster-writer /tmp/
RUN set -eu; \
    install -m 755 /tmp/muster-writer /usr/local/bin/; \
    muster-writer --help >/dev/null; \
    rm -rf /tmp/*; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster; \
    chown 10001:10001 /data

FROM scratch
COPY --from=build / /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 10001:10001
LABEL muster.recipe=1
