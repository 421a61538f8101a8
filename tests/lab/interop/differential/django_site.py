"""A Django application that responds like server.py, but knows only an Answer's size and delay."""

import hashlib
import json
import time
from urllib.parse import unquote

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

from tests.lab.interop.differential.scenario import Answer, content, response_key


def respond(request, key):
    answer = Answer(**json.loads(unquote(request.META["QUERY_STRING"])))
    digest = hashlib.sha256(request.read()).hexdigest()
    time.sleep(answer.delay_s)
    fields = {"x-received": f"{len(request.headers.get('cookie', ''))} {digest}"}
    return HttpResponse(content(response_key(key), answer.size_bytes), headers=fields)


settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
urlpatterns = [path("http/<int:key>", respond), path("health", lambda _: HttpResponse())]
application = get_wsgi_application()
