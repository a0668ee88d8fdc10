# image: muster/upgrade:3-postgres-17
# variant: upgrade-postgres-18 muster/upgrade:3-postgres-18 PARENT=muster/backup:3-postgres-18 PARENT_PREVIOUS=muster/postgres:17
# The backup image of a PostgreSQL version, with the servers of the versions before it, which pg_upgrade starts.
ARG PARENT=muster/backup:3-postgres-17
ARG PARENT_OLDEST=muster/postgres:15
ARG PARENT_PREVIOUS=muster/postgres:15

FROM ${PARENT_OLDEST} AS oldest
FROM ${PARENT_PREVIOUS} AS previous

# The older servers were built for another Debian release. They get their own copy of each library whose soname this
# release lacks, such as ICU, and share the others.
FROM ${PARENT} AS collect
USER 0
COPY --from=oldest /usr/lib /older/oldest/usr/lib
COPY --from=oldest /usr/share/postgresql /older/oldest/usr/share/postgresql
COPY --from=previous /usr/lib /older/previous/usr/lib
COPY --from=previous /usr/share/postgresql /older/previous/usr/share/postgresql
RUN set -eu; \
    libraries=/out/usr/local/lib; \
    mkdir -p "$libraries" /out/usr/lib/postgresql /out/usr/share/postgresql; \
    for image in oldest previous; do \
      for tree in lib share; do cp -a /older/$image/usr/$tree/postgresql/[0-9]* /out/usr/$tree/postgresql/; done; \
    done; \
    missing() { \
      find /out/usr/lib/postgresql -type f \( -perm -u+x -o -name '*.so' \) -exec env LD_LIBRARY_PATH="$libraries" ldd {} + 2>/dev/null | \
        awk '/=> not found/ { print $1 }' | sort -u; \
    }; \
    while names=$(missing); [ -n "$names" ]; do \
      for name in $names; do \
        [ ! -e "$libraries/$name" ]; \
        cp -L "$(find /older/previous /older/oldest -name "$name" | head -n 1)" "$libraries/$name"; \
      done; \
    done

FROM ${PARENT}
USER 0
COPY --from=collect /out/ /
RUN set -eu; \
    ldconfig; \
    for server in /usr/lib/postgresql/*/bin/postgres; do "$server" --version; done
USER 5432:5432
