# image: muster/test-django:6.1
# Stands in for the `base` stage of deploy/examples/notes.
ARG DEBIAN_IMAGE=debian:13-slim

FROM ${DEBIAN_IMAGE}
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ARG PIP_INDEX_URL=
RUN set -eu; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /etc/apt/sources.list.d/debian.sources >/tmp/debian.sources; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    apt-get update --error-on=any; \
    DEBIAN_FRONTEND=noninteractive apt-get -y --no-install-recommends install python3-venv; \
    rm -rf /var/lib/apt/lists/*; \
    [ -n "$PIP_INDEX_URL" ] || unset PIP_INDEX_URL; \
    python3 -m venv /opt/python; \
    /opt/python/bin/pip install --no-cache-dir "django==6.1.*" "gunicorn==27.*" "psycopg[binary]==3.*" "dj-database-url==3.*"
ENV PATH=/opt/python/bin:$PATH
