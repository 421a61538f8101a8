"""A Django site for Debian's gunicorn: a form, a login by a POST callback, and a canonical name."""

import hashlib
import secrets

from django import forms
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import (
    HttpResponse,
    HttpResponsePermanentRedirect,
    HttpResponseRedirect,
    JsonResponse,
)
from django.middleware.csrf import get_token
from django.urls import path
from django.utils.html import format_html
from django.views.decorators.csrf import csrf_exempt

settings.configure(
    ALLOWED_HOSTS=["*"],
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
    """Answers a POST with what it has received."""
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


# In these views, `name` is the public host and port, which a real site has in its settings.


def login(request, name):
    """Sends the browser to the provider, which is this server at its own address: another site."""
    state = secrets.token_hex()
    host, port = request.META["gunicorn.socket"].getsockname()
    response = HttpResponseRedirect(f"http://{host}:{port}/{name}/provider/{state}")
    response.set_cookie("state", state, secure=True, samesite="None")
    return response


def provider(request, name, state):
    form = (
        '<form method="post" action="https://{}/{}/callback"><input name="state" value="{}"></form>'
    )
    return HttpResponse(
        format_html(form + "<script>document.forms[0].submit()</script>", name, name, state)
    )


@csrf_exempt
def callback(request, name):
    if request.POST["state"] != request.COOKIES.get("state"):
        return HttpResponse('<p id="result">the cookie of the login is missing</p>', status=403)
    response = HttpResponseRedirect(f"https://{name}/{name}/account")
    response.set_cookie("user", "alice", secure=True)
    return response


def account(request, name):
    return HttpResponse(format_html('<p id="result">{}</p>', request.COOKIES.get("user")))


def canonical(request, name):
    """Insists on its name, and has a form that is protected against CSRF."""
    if request.get_host() != name:
        return HttpResponsePermanentRedirect(f"https://{name}{request.get_full_path()}")
    if request.method == "POST":
        return HttpResponseRedirect(f"https://{name}{request.path}?sent")
    if request.GET:
        return HttpResponse(format_html('<p id="result">{}</p>', request.META["QUERY_STRING"]))
    form = '<form method="post"><input name="csrfmiddlewaretoken" value="{}"></form>'
    return HttpResponse(
        format_html(form + "<script>document.forms[0].submit()</script>", get_token(request))
    )


urlpatterns = [
    path("", message),
    path("<name>/login", login),
    path("<name>/provider/<state>", provider),
    path("<name>/callback", callback),
    path("<name>/account", account),
    path("<name>/canonical", canonical),
]
application = get_wsgi_application()
