"""A Django site that keeps the body of each POST in its volume. Its first page lists them."""

import os
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

UPLOADS = Path("/data/uploads")
settings.configure(SECRET_KEY="test", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], USE_I18N=False, TIME_ZONE="UTC")


def respond(request):
    if os.environ["MISTAKE"] == "500":
        raise RuntimeError("this version has a bug")
    if request.method == "POST":
        with UPLOADS.open("ab") as file:
            file.write(request.body + b"\n")
    return HttpResponse(f"{os.environ['VERSION']}\n{UPLOADS.read_text() if UPLOADS.exists() else ''}")


if os.environ["MISTAKE"] == "exit":
    raise ImportError("this version lacks a module")
urlpatterns = [path("", respond)]
application = get_wsgi_application()
