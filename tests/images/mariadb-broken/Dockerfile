# image: muster/mariadb:11.8-broken
# Never becomes healthy: a rolling update must stop at it.
# parent: mariadb-11
ARG PARENT
FROM ${PARENT}
USER 0
RUN set -eu; \
    rm /usr/local/bin/muster-mariadb; \
    printf '#!/bin/sh\necho "this image is broken on purpose" >&2\nexit 1\n' >/usr/local/bin/muster-mariadb; \
    chmod 755 /usr/local/bin/muster-mariadb; \
    cp --remove-destination /usr/local/bin/muster-mariadb /usr/sbin/mariadbd
USER 3306:3306
