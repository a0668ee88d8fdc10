# image: muster/test-wordpress:6.1
# Debian's WordPress under Apache. Like the official image, it starts as root, keeps the site in a volume and reads WORDPRESS_DB_*.
ARG DEBIAN_IMAGE=debian:12-slim

FROM ${DEBIAN_IMAGE}
ARG DEBIAN_MIRROR=
ARG DEBIAN_SECURITY_MIRROR=
RUN set -eu; \
    awk '/^URIs:/ { m = ENVIRON[$2 ~ /-security/ ? "DEBIAN_SECURITY_MIRROR" : "DEBIAN_MIRROR"]; if (m) $2 = m } 1' \
      /etc/apt/sources.list.d/debian.sources >/tmp/debian.sources; \
    mv /tmp/debian.sources /etc/apt/sources.list.d/; \
    apt-get update --error-on=any; \
    DEBIAN_FRONTEND=noninteractive apt-get -y --no-install-recommends install \
      apache2 libapache2-mod-php php-sqlite3 wordpress wordpress-theme-twentytwentythree; \
    rm -rf /var/lib/apt/lists/* /var/www/html; \
    rm /usr/share/wordpress/wp-config.php; \
    cp -rL /usr/share/wordpress /var/www/html; \
    cp -rL /var/lib/wordpress/wp-content /var/www/html/; \
    rm -f /var/www/html/.htaccess; \
    ln -sf /dev/stdout /var/log/apache2/access.log; \
    ln -sf /dev/stderr /var/log/apache2/error.log
COPY wp-config.php /var/www/html/
RUN chown -R www-data:www-data /var/www/html
VOLUME /var/www/html
WORKDIR /var/www/html
EXPOSE 80
CMD ["sh", "-c", ". /etc/apache2/envvars && mkdir -p $APACHE_RUN_DIR && rm -f $APACHE_PID_FILE && exec apache2 -DFOREGROUND"]
