FROM python:3.15-slim AS base
RUN pip install --no-cache-dir "django==6.1.*" "gunicorn==27.*" "psycopg[binary]==3.*" "dj-database-url==3.*"

FROM base
WORKDIR /app
# A project of your own has these files already.
RUN django-admin startproject mysite .
COPY notes notes
ENV DJANGO_SETTINGS_MODULE=notes.settings
CMD ["gunicorn", "--bind=0.0.0.0:8000", "--workers=2", "mysite.wsgi"]
