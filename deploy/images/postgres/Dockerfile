# image: muster/postgres:15
# PostgreSQL from Debian, and Patroni from PyPI in /opt/patroni. tini reaps orphaned processes.
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE} AS build
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
ENV DEBIAN_FRONTEND=noninteractive
RUN set -eu; \
    cp /etc/apt/sources.list.d/debian.sources /tmp/; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /tmp/debian.sources >/etc/apt/sources.list.d/debian.sources
RUN set -eu; \
    mkdir -p /etc/postgresql-common; \
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf; \
    apt-get update --error-on=any; \
    apt-get -y upgrade; \
    apt-get -y --no-install-recommends install postgresql-15 tini python3 python3-venv; \
    groupmod -g 5432 postgres; \
    usermod -u 5432 -d /data postgres
ARG PIP_INDEX_URL=
COPY requirements.txt requirements-build.txt /tmp/
# Bytecode is not checked against file times: a read-only container would otherwise recompile at every start.
RUN set -eu; \
    [ -n "$PIP_INDEX_URL" ] || unset PIP_INDEX_URL; \
    python3 -m venv /opt/patroni; \
    pip='/opt/patroni/bin/python -m pip --no-cache-dir --disable-pip-version-check'; \
    $pip install --no-compile --no-deps --require-hashes -r /tmp/requirements-build.txt; \
    $pip install --no-compile --no-deps --require-hashes --no-build-isolation -r /tmp/requirements.txt; \
    $pip uninstall -q -y wheel setuptools pip; \
    find /opt/patroni -type d -name tests -prune -exec rm -rf {} +; \
    /opt/patroni/bin/python -m compileall -q --invalidation-mode unchecked-hash /opt/patroni/lib
# Halve the image: remove the JIT's LLVM, Debian's cluster wrappers with their Perl, and the tools of venv. The removed
# packages are also dropped from PostgreSQL's dependencies, so that apt-get still works in a derived image.
RUN set -eu; \
    rm -rf /usr/lib/postgresql/15/lib/bitcode /usr/lib/postgresql/15/lib/llvmjit*; \
    dpkg-query -W -f '${Package}\n' 'libllvm*' 'libz3-*' 'libperl5*' perl 'perl-modules-*' 'libgdbm*' 'libjson*-perl' \
      postgresql-common postgresql-client-common ssl-cert locales python3-venv python3.11-venv python3-pip-whl \
      python3-setuptools-whl python3-distutils python3-lib2to3 | xargs dpkg --purge --force-depends; \
    sed -i -E '/^Package: postgresql(-client)?-15$/,/^$/ { /^Depends:/ s/ (locales|postgresql(-client)?-common|ssl-cert|libllvm)[^,]*,//g }' \
      /var/lib/dpkg/status; \
    apt-get check; \
    rm -rf /etc/postgresql* /var/lib/postgresql; \
    ldconfig; \
    if find /usr/lib/postgresql/15 -type f \( -perm -u+x -o -name '*.so' \) -exec ldd {} + | grep 'not found'; then exit 1; fi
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
ENV PATH=/opt/patroni/bin:/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin:/bin HOME=/tmp LANG=C.UTF-8
USER 5432:5432
ENTRYPOINT ["/usr/bin/tini", "--"]
