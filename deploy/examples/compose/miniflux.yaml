# The feed reader Miniflux with PostgreSQL: an ordinary Compose file, as input for `muster import compose`.
services:
  feeds:
    image: miniflux/miniflux:2.3.5
    ports:
      - "8080:8080"
    environment:
      DATABASE_URL: postgres://miniflux:changeme@feeds-db/miniflux?sslmode=disable
      RUN_MIGRATIONS: 1
      CREATE_ADMIN: 1
      ADMIN_USERNAME: admin
      ADMIN_PASSWORD: change-me-too
    healthcheck:
      test: [CMD, /usr/bin/miniflux, -healthcheck, auto]
      interval: 2s
    depends_on:
      - feeds-db
  feeds-db:
    image: postgres:15
    environment:
      POSTGRES_USER: miniflux
      POSTGRES_PASSWORD: changeme
    volumes:
      - feeds:/var/lib/postgresql/data
volumes:
  feeds:
