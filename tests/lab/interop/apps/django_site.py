"""A Django site with one form, for Debian's gunicorn. It answers a POST with what it has received."""

import hashlib
import secrets

from django import forms
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.middleware.csrf import get_token
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=[".example.com"],
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=secrets.token_hex(),
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    USE_I18N=False,
)


class Message(forms.Form):
    text = forms.CharField()
    attachment = forms.FileField(required=False)


def message(request):
    if request.method == "GET":
        token = f'<input type="hidden" name="csrfmiddlewaretoken" value="{get_token(request)}">'
        return HttpResponse(
            f'<form>{token}<input name="text"></form><input type="file" multiple id="files">'
        )
    form = Message(request.POST, request.FILES)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    attachment = form.cleaned_data["attachment"]
    digest = hashlib.sha256(attachment.read()).hexdigest() if attachment else None
    return JsonResponse(
        {"text": form.cleaned_data["text"], "digest": digest, "secure": request.is_secure()}
    )


urlpatterns = [path("", message)]
application = get_wsgi_application()
