"""What a stock Django project needs in production."""

# mypy: disable-error-code="import-not-found", allow-subclassing-any, allow-untyped-decorators
import os

import dj_database_url
from mysite import settings as stock
from mysite.settings import *

DEBUG = False
SECRET_KEY = os.environ["SECRET_KEY"]
ALLOWED_HOSTS = [os.environ["DOMAIN"]]
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
SECURE_SSL_REDIRECT = True
DATABASES = {"default": dj_database_url.config(conn_max_age=60, conn_health_checks=True)}
# Without DEBUG, Django only mails its errors.
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"]},
}

INSTALLED_APPS = [*stock.INSTALLED_APPS, "notes"]
ROOT_URLCONF = "notes.urls"
