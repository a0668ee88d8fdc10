# image: muster/backup:3-s3
# The backup image with the MinIO server, into which a verification or a restore first loads the objects.
ARG PARENT=muster/backup:3
ARG PARENT_SERVER=muster/minio:2026-02-12-p2

FROM ${PARENT_SERVER} AS server

FROM ${PARENT}
COPY --from=server /usr/local/bin/minio /usr/local/bin/
