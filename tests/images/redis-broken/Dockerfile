# image: muster/redis:8.0-broken
# Never becomes healthy: a rolling update must stop at it.
# parent: redis-8
ARG PARENT
FROM ${PARENT}
USER 0
RUN set -eu; \
    rm /usr/bin/redis-server; \
    printf '#!/bin/sh\necho "this image is broken on purpose" >&2\nexit 1\n' >/usr/bin/redis-server; \
    chmod 755 /usr/bin/redis-server
USER 6379:6379
