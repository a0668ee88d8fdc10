# image: muster/minio:2026-02-12
# The MinIO server at the last commit of its archived repository, and `member`, the entrypoint of every image of kind `s3`.
# Both are static; the image has no shell. MinIO servers compare checksums, so all hosts need the same build.
ARG GO_IMAGE=golang:1.26

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
COPY member member
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    cmd=github.com/minio/minio/cmd commit=7aac2a2c5b7c; \
    go build -tags kqueue -gcflags all=-dwarf=false -o /out/usr/local/bin/ -ldflags "-s -w \
      -X $cmd.Version=2026-02-12T20:18:48Z -X $cmd.ReleaseTag=DEVELOPMENT.2026-02-12T20-18-48Z \
      -X $cmd.CopyrightYear=2026 -X $cmd.CommitID=$commit -X $cmd.ShortCommitID=$commit" \
      github.com/minio/minio ./member; \
    go clean -cache -modcache
RUN set -eu; \
    mkdir -p /out/etc /out/tmp /out/run /out/data /out/muster; \
    echo 'minio:x:9000:9000::/data:/sbin/nologin' >/out/etc/passwd; \
    echo 'minio:x:9000:' >/out/etc/group; \
    chmod 1777 /out/tmp; \
    chown 9000:9000 /out/data; \
    : >/out/etc/hosts

FROM scratch
COPY --from=build /out /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 9000:9000
ENTRYPOINT ["/usr/local/bin/member"]
