# image: muster/minio:2026-02-12-broken
# A server that exits at once: it is the entrypoint, which only prints its usage.
# parent: minio
ARG PARENT
FROM ${PARENT} AS parent

FROM debian:12-slim AS build
COPY --from=parent /usr/local/bin/member /out/minio

FROM ${PARENT}
COPY --from=build /out /usr/local/bin
