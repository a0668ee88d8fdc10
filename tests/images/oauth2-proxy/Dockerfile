# image: quay.io/oauth2-proxy/oauth2-proxy:v7.15.6
# oauth2-proxy, built from the Go module pinned in go.sum, with the path, user and entrypoint of the official image.
ARG GO_IMAGE=golang:1.27

FROM ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum ./
RUN set -eu; \
    export CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -mod=readonly'; \
    go build -ldflags '-s -w' -gcflags 'all=-dwarf=false -N -l' -o /out/bin/oauth2-proxy github.com/oauth2-proxy/oauth2-proxy/v7; \
    go clean -cache -modcache

FROM scratch
COPY --from=build /out /
USER 65532
ENTRYPOINT ["/bin/oauth2-proxy"]
