# image: muster/etcd:3.6.16
# Static etcd, etcdctl and etcdutl, built from the Go modules pinned in go.sum. The image has no shell.
# memory-mib: 768
# disk-mib: 2560
ARG GO_IMAGE=golang:1

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum main.go ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w' -gcflags all=-dwarf=false -o /out/usr/local/bin/ . go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3; \
    go clean -cache -modcache
RUN set -eu; \
    mkdir -p /out/etc /out/tmp /out/run /out/data /out/muster; \
    echo 'etcd:x:2379:2379::/data:/sbin/nologin' >/out/etc/passwd; \
    echo 'etcd:x:2379:' >/out/etc/group; \
    chmod 1777 /out/tmp; \
    chown 2379:2379 /out/data

FROM scratch
COPY --from=build /out /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 2379:2379
