# image: muster/postgres:17-broken
# Never becomes healthy: a rolling update must stop at it.
# parent: postgres-17
ARG PARENT
FROM ${PARENT}
USER 0
RUN set -eu; \
    rm /opt/patroni/bin/patroni; \
    printf '#!/bin/sh\necho "this image is broken on purpose" >&2\nexit 1\n' >/opt/patroni/bin/patroni; \
    chmod 755 /opt/patroni/bin/patroni
USER 5432:5432
ENTRYPOINT ["/opt/patroni/bin/patroni"]
