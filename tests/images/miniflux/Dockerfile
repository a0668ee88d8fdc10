# image: miniflux/miniflux:2.3.5
# The feed reader Miniflux, built from the Go module pinned in go.sum. Like its distroless image, it has no shell.
ARG GO_IMAGE=golang:1.27

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w' -gcflags all=-dwarf=false -o /out/usr/bin/miniflux miniflux.app/v2; \
    go clean -cache -modcache

FROM scratch
COPY --from=build /out /
ENV LISTEN_ADDR=0.0.0.0:8080
EXPOSE 8080
USER 65534
CMD ["/usr/bin/miniflux"]
