# image: muster/test-nginx:1.22
# Debian's nginx. Like the official image, it starts as root, writes to its root file system and listens on port 80.
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE}
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
RUN set -eu; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /etc/apt/sources.list.d/debian.sources >/tmp/debian.sources; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    apt-get update --error-on=any; \
    DEBIAN_FRONTEND=noninteractive apt-get -y --no-install-recommends install nginx-light; \
    rm -rf /var/lib/apt/lists/* /etc/nginx/sites-enabled/default; \
    ln -sf /dev/stdout /var/log/nginx/access.log; \
    ln -sf /dev/stderr /var/log/nginx/error.log
EXPOSE 80
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]
