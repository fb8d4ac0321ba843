"""Creates the outbox's table."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="OutboxRow",
            fields=[
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("request_id", models.CharField(max_length=200)),
                ("handler", models.CharField(max_length=200)),
                ("job", models.BinaryField()),
                ("written_ms", models.BigIntegerField()),
                ("due_ms", models.BigIntegerField(null=True)),
                ("claim", models.CharField(max_length=32, null=True)),
                ("first_claimed_ms", models.BigIntegerField(null=True)),
                ("error", models.TextField(null=True)),
            ],
            options={"db_table": "raftsched_outbox", "default_permissions": ()},
        ),
    )
