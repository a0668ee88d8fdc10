# WordPress on MariaDB, and nginx with a mounted configuration and Traefik labels.
x-service: &service
  restart: unless-stopped

services:
  blog:
    <<: *service
    image: muster/test-wordpress:6.1
    ports: ["8081:80"]
    environment:
      - WORDPRESS_DB_HOST=blog_db
      - WORDPRESS_DB_USER=blog
      - WORDPRESS_DB_PASSWORD=${BLOG_PASSWORD:-example}
      - WORDPRESS_DB_NAME=blog
    volumes:
      - html:/var/www/html
    depends_on: [blog_db]
  blog_db:
    <<: *service
    image: mariadb:10.11
    environment:
      MARIADB_DATABASE: blog
      MARIADB_USER: blog
      MARIADB_PASSWORD: ${BLOG_PASSWORD:-example}
      MARIADB_RANDOM_ROOT_PASSWORD: "1"
    volumes:
      - db:/var/lib/mysql
  site:
    <<: *service
    image: muster/test-nginx:1.22
    deploy:
      replicas: 2
    volumes:
      - ./site.conf:/etc/nginx/conf.d/site.conf:ro
    labels:
      traefik.enable: "true"
      traefik.http.routers.site.rule: Host(`www.example.test`)
      traefik.http.services.site.loadbalancer.server.port: 80

volumes:
  html:
  db:
