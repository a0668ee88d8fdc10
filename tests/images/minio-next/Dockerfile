# image: muster/minio:2026-02-12-next
# The same server with another release tag, and therefore another checksum: the target of a rolling update.
# parent: minio
ARG PARENT
FROM ${PARENT} AS parent

FROM debian:12-slim AS build
COPY --from=parent /usr/local/bin/minio /out/
RUN set -eu; \
    sed -i 's/DEVELOPMENT.2026-02-12T20-18-48Z/DEVELOPMENT.2026-02-12T20-18-49Z/g' /out/minio; \
    /out/minio --version | grep 20-18-49Z

FROM ${PARENT}
COPY --from=build /out /usr/local/bin
