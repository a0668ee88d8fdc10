# image: jaegertracing/jaeger:2.12.0
# Jaeger, built from the Go module pinned in go.sum, at the path of the official image. The module lacks the web UI.
# parent: busybox
ARG PARENT
ARG GO_IMAGE=golang:1.27

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w' -gcflags 'all=-dwarf=false -N -l' -o /out/cmd/jaeger/jaeger-linux \
      github.com/jaegertracing/jaeger/cmd/jaeger; \
    go clean -cache -modcache

FROM ${PARENT}
COPY --from=build /out /
USER 10001
ENTRYPOINT ["/cmd/jaeger/jaeger-linux"]
