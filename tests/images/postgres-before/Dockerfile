# image: muster/postgres:15-before
# The version before Debian's latest security update: the start of a real rolling update.
# This file produces the DEBIAN_IMAGE on which the recipe named below is built.
# base-for: postgres
FROM debian:12-slim
RUN printf 'Package: src:postgresql-15\nPin: release l=Debian\nPin-Priority: 1001\n' >/etc/apt/preferences.d/before
