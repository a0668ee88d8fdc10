# image: muster/nats-exporter:0.20.2
# The NATS project's Prometheus exporter, static, built from the Go module pinned in go.sum. The image has no shell.
# memory-mib: 768
ARG GO_IMAGE=golang:1

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w -X main.version=0.20.2' -gcflags all=-dwarf=false -o /out/usr/local/bin/ \
      github.com/nats-io/prometheus-nats-exporter; \
    go clean -cache -modcache
RUN set -eu; \
    mkdir -p /out/etc /out/tmp /out/run /out/data /out/muster; \
    echo 'exporter:x:9187:9187::/data:/sbin/nologin' >/out/etc/passwd; \
    echo 'exporter:x:9187:' >/out/etc/group; \
    chmod 1777 /out/tmp

FROM scratch
COPY --from=build /out /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 9187:9187
