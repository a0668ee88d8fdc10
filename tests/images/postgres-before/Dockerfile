# image: muster/postgres:17-before
# The version before Debian's latest security update: the start of a real rolling update.
# This file produces the DEBIAN_13_IMAGE on which the recipe named below is built.
# base-for: postgres-17
FROM debian:13-slim
RUN printf 'Package: src:postgresql-17\nPin: release l=Debian\nPin-Priority: 1001\n' >/etc/apt/preferences.d/before
