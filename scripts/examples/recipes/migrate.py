"""Django's migrate, once for each release. Each host runs it before its server:  RELEASE=1.4 python migrate.py."""

import os

import django
from django.core.management import call_command

import zraft

django.setup()  # DJANGO_SETTINGS_MODULE names your settings.
with zraft.Client() as client, client.once(f"migrate/{os.environ['RELEASE']}") as first:
    if first:
        call_command("migrate", interactive=False)
