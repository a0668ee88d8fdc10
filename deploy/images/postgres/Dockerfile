# image: muster/postgres:15
# variant: postgres-17 muster/postgres:17 BASE=${DEBIAN_13_IMAGE} POSTGRES=17 EXTRAS=yes
# variant: postgres-18 muster/postgres:18 BASE=${DEBIAN_TESTING_IMAGE} POSTGRES=18 EXTRAS=yes
# PostgreSQL from Debian, and Patroni from PyPI in /opt/patroni. tini reaps orphaned processes.
# disk-mib: 2048
ARG DEBIAN_IMAGE=debian:12-slim
ARG DEBIAN_13_IMAGE=debian:13-slim
ARG DEBIAN_TESTING_IMAGE=debian:forky-slim
ARG POSTGRES=15
ARG BASE=${DEBIAN_IMAGE}

FROM ${BASE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
ARG POSTGRES
RUN set -eu; \
    mkdir -p /etc/postgresql-common; \
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    apt-get -y --no-install-recommends install "postgresql-$POSTGRES" tini python3 python3-venv; \
    groupmod -g 5432 postgres; \
    usermod -u 5432 -d /data postgres
# Extensions and locales. PostGIS is installed without raster and SFCGAL, whose libraries would double the image.
ARG EXTRAS=no
RUN set -eu; \
    [ "$EXTRAS" = yes ] || exit 0; \
    cd /tmp; \
    apt-get download "postgresql-$POSTGRES-postgis-3" locales-all; \
    dpkg-deb -R postgresql-*-postgis-3_*.deb postgis; \
    sed -i -E '/^Depends:/ s/, lib(gdal|sfcgal)[^,]*//g' postgis/DEBIAN/control; \
    dpkg-deb -Znone -b postgis trimmed.deb; \
    apt-get -y --no-install-recommends install ./trimmed.deb $(printf "postgresql-$POSTGRES-%s " pgvector cron partman hypopg); \
    find /usr/lib/postgresql /usr/share/postgresql \( -name '*raster*' -o -name '*sfcgal*' -o -name 'rtpostgis*' \) ! -type d -delete; \
    dpkg-deb -x locales-all_*.deb locales; \
    for locale in cs_CZ da_DK de_AT de_CH de_DE en_AU en_CA en_GB en_IN en_US es_ES es_MX fi_FI fr_CA fr_FR it_IT ja_JP \
      ko_KR nb_NO nl_NL pl_PL pt_BR pt_PT ru_RU sv_SE tr_TR uk_UA zh_CN; do \
      compiled=locales/usr/lib/locale/$locale; \
      [ ! -e "$compiled.utf8" ] || compiled=$compiled.utf8; \
      cp -rL "$compiled" "$locale.utf8"; \
    done; \
    rm -r locales postgis ./*.deb
ARG PIP_INDEX_URL=
COPY requirements.txt requirements-build.txt /tmp/
# Bytecode is not checked against file times: a read-only container would otherwise recompile at every start.
RUN set -eu; \
    [ -n "$PIP_INDEX_URL" ] || unset PIP_INDEX_URL; \
    python3 -m venv /opt/patroni; \
    pip='/opt/patroni/bin/python -m pip --no-cache-dir --disable-pip-version-check'; \
    $pip install --no-compile --no-deps --require-hashes -r /tmp/requirements-build.txt; \
    $pip install --no-compile --no-deps --require-hashes --no-build-isolation --use-pep517 -r /tmp/requirements.txt; \
    $pip uninstall -q -y setuptools pip; \
    find /opt/patroni -type d -name tests -prune -exec rm -rf {} +; \
    /opt/patroni/bin/python -m compileall -q --invalidation-mode unchecked-hash /opt/patroni/lib
# Halve the image: remove the JIT's LLVM, Debian's cluster wrappers with their Perl, and the tools of venv. The removed
# packages are also dropped from PostgreSQL's dependencies, so that apt-get still works in a derived image.
RUN set -eu; \
    rm -rf /usr/lib/postgresql/*/lib/bitcode /usr/lib/postgresql/*/lib/llvmjit*; \
    dpkg-query -W -f '${Package}\n' 'libllvm*' 'libz3-*' 'libperl5*' perl 'perl-modules-*' 'libgdbm*' 'libjson*-perl' \
      'libipc-run-perl*' 'libio-pty-perl*' \
      'postgresql-common*' postgresql-client-common ssl-cert locales python3-venv 'python3.*-venv' python3-pip-whl \
      python3-setuptools-whl python3-distutils python3-lib2to3 | xargs dpkg --purge --force-depends; \
    sed -i -E '/^Package: postgresql(-client)?-[0-9]+$/,/^$/ { /^Depends:/ s/ (locales|postgresql(-client)?-common|ssl-cert|libllvm)[^,]*,//g }' \
      /var/lib/dpkg/status; \
    apt-get check; \
    rm -rf /etc/postgresql* /var/lib/postgresql; \
    find /tmp -maxdepth 1 -name '*.utf8' -exec localedef --add-to-archive {} +; \
    ldconfig; \
    if find /usr/lib/postgresql -type f \( -perm -u+x -o -name '*.so' \) -exec ldd {} + | grep 'not found'; then exit 1; fi
# The server uses the system's time zones. From Debian 13, names such as US/Eastern are in a package of their own.
RUN apt-get -y --no-install-recommends install $(apt-cache pkgnames tzdata)
# Restore the package sources, and remove caches and set-uid bits.
RUN set -eu; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    rm -rf /tmp/* /run/* /var/log/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/* /var/lib/dpkg/*-old; \
    find / -xdev -type f -perm /6000 -exec chmod ug-s {} +; \
    mkdir -p /data /muster; \
    chown 5432:5432 /data

# A single layer, whose history records no build argument.
FROM scratch
COPY --from=build / /
ARG POSTGRES
ENV PATH=/opt/patroni/bin:/usr/lib/postgresql/${POSTGRES}/bin:/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 5432:5432
ENTRYPOINT ["/usr/bin/tini", "--"]
LABEL muster.recipe=2
