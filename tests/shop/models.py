"""The shop's one table."""

from django.db import models


class Order(models.Model):
    note = models.TextField(default="")
