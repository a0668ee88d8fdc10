# WordPress with its uploads in a volume, and an app with SQLite.
services:
  blog:
    image: muster/test-wordpress:6.1
    restart: always
    ports: ["8081:80"]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: blog
      WORDPRESS_DB_PASSWORD: example
      WORDPRESS_DB_NAME: blog
    volumes: ["html:/var/www/html"]
    depends_on: [db]
  db:
    image: mariadb:11.8
    restart: always
    environment:
      MARIADB_DATABASE: blog
      MARIADB_USER: blog
      MARIADB_PASSWORD: example
      MARIADB_RANDOM_ROOT_PASSWORD: "1"
    volumes: ["db:/var/lib/mysql"]
  notes:
    image: muster/test-wordpress:6.1
    restart: always
    command: [php, -S, "0.0.0.0:8080", /srv/notes.php]
    ports: ["8082:8080"]
    volumes: ["notes:/data", "./notes.php:/srv/notes.php:ro"]

volumes:
  html:
  db:
  notes:
