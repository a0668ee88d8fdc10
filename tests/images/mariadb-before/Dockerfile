# image: muster/mariadb:11.8-before
# The version before Debian's latest security update: the start of a real rolling update.
# This file produces the DEBIAN_13_IMAGE on which the recipe named below is built.
# base-for: mariadb-11
FROM debian:13-slim
RUN printf 'Package: src:mariadb\nPin: release l=Debian\nPin-Priority: 1001\n' >/etc/apt/preferences.d/before
