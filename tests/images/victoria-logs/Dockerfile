# image: victoriametrics/victoria-logs:v1.52.0
# VictoriaLogs, built from the Go module pinned in go.sum, with the path, user and entrypoint of the official image.
# The module is v1.52.2, whose newest documented release is v1.52.0. The official image has no shell.
# parent: busybox
ARG PARENT
ARG GO_IMAGE=golang:1.27

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w' -gcflags 'all=-dwarf=false' -o /out/victoria-logs-prod \
      github.com/VictoriaMetrics/VictoriaLogs/app/victoria-logs; \
    go clean -cache -modcache

FROM ${PARENT}
COPY --from=build /out /
USER 0:0
EXPOSE 9428
ENTRYPOINT ["/victoria-logs-prod"]
