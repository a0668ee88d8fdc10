"""The table of notes."""

# mypy: disable-error-code="import-not-found", allow-subclassing-any, allow-untyped-decorators
from django.db import models


class Note(models.Model):
    body = models.TextField()
