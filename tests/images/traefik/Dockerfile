# image: traefik:v3.7
# conda-forge's build of Traefik, at the paths of the official image: /usr/local/bin/traefik, behind /entrypoint.sh.
# parent: busybox
# conda: traefik=3.7.1
ARG PARENT
FROM ${PARENT} AS parent

FROM debian:12-slim AS build
COPY traefik /out/usr/local/bin/
# The program needs the dynamic loader, but no library.
RUN set -eu; \
    loader=$(ldd /bin/sh | awk '/ld-linux/ { print $1 }'); \
    install -D "$loader" "/out$loader"; \
    printf '#!/bin/sh\nexec "$@"\n' >/out/entrypoint.sh; \
    chmod 755 /out/entrypoint.sh /out/usr/local/bin/traefik

FROM ${PARENT}
COPY --from=build /out /
USER 0:0
ENTRYPOINT ["/entrypoint.sh"]
CMD ["traefik"]
