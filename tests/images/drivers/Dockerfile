# image: muster/drivers:1
# Database drivers for Python, Node.js, Go and Java, each with a program that writes in a loop. See drivers.py.
ARG DEBIAN_IMAGE=debian:12-slim
ARG GO_IMAGE=golang:1.27

FROM ${GO_IMAGE} AS go
ARG GOPROXY=
WORKDIR /src
COPY go.mod go.sum main.go ./
RUN set -eu; \
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags '-s -w' -o /out/libpq .; \
    go clean -cache -modcache

FROM ${DEBIAN_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
WORKDIR /drivers
COPY package.json package-lock.json ./
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources; \
    mkdir -p /usr/share/man/man1; \
    apt-get update --error-on=any; \
    apt-get -y --no-install-recommends install python3-psycopg python3-psycopg2 python3-asyncpg python3-sqlalchemy \
      python3-pymysql python3-redis python3-boto3 nodejs npm default-jre-headless libpostgresql-jdbc-java libmariadb-java; \
    NODE_EXTRA_CA_CERTS=${SSL_CERT_FILE:-} npm ci --ignore-scripts --no-audit --no-fund --cache /tmp/npm; \
    apt-get -y autoremove --purge npm; \
    find /usr/lib/python3/dist-packages/botocore/data -mindepth 1 -maxdepth 1 -type d ! -name s3 -exec rm -rf {} +; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +
COPY Jdbc.java ./
RUN java -m jdk.compiler/com.sun.tools.javac.Main Jdbc.java

# The programs are a layer of their own, so that a change to them copies nothing else.
FROM scratch
COPY --from=build / /
COPY --from=go /out/libpq /drivers/
COPY drivers.py drivers.js /drivers/
ENV PATH=/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 10001:10001
