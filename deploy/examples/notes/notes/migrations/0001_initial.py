"""Creates the table of notes."""

# mypy: disable-error-code="import-not-found", allow-subclassing-any, allow-untyped-decorators
from django.db import migrations, models


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel("Note", [("id", models.BigAutoField(primary_key=True)), ("body", models.TextField())]),
    )
