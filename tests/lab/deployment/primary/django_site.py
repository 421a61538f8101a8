"""A Django site for gunicorn, where users who have logged in store notes. As a script, it creates its tables."""

import os
import sys
import time

from django.conf import settings
from django.contrib import auth
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import close_old_connections, connection, transaction
from django.http import HttpResponse
from django.urls import path
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, TextMessage

CITY = os.environ["CITY"]
TRANSACTION_S = 0.05  # so that a switchover is likely to interrupt one

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": "postgres",
            "USER": "postgres",
            "HOST": "127.0.0.1",
            "PORT": os.environ["DATABASE_PORT"],
            "CONN_MAX_AGE": 600,
            "CONN_HEALTH_CHECKS": True,
            "OPTIONS": {"connect_timeout": 55, "tcp_user_timeout": 10_000},
        }
    },
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions")],
    LOGGING_CONFIG=None,  # errors go to stderr
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.environ["SECRET_KEY"],
    USE_I18N=False,
)


def query(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchone()[0]


def store(token):
    with transaction.atomic():
        query("INSERT INTO note VALUES (%s) RETURNING 1", token)
        time.sleep(TRANSACTION_S)


def handler500(request):
    return HttpResponse(f"{CITY}: {type(sys.exception()).__name__}", status=500)


def health(request):
    return HttpResponse(CITY)


def is_primary(request):
    return HttpResponse(CITY, status=503 if query("SELECT pg_is_in_recovery()") else 200)


def login(request, name):
    user, _ = auth.get_user_model().objects.get_or_create(username=name)
    auth.login(request, user)
    return HttpResponse(CITY)


def note(request, token):
    """The body of a POST repeats the token, so that damage shows."""
    body = request.body
    if not request.user.is_authenticated:
        return HttpResponse(CITY, status=401)
    if request.method == "GET":
        exists = query("SELECT count(*) FROM note WHERE token = %s", token)
        return HttpResponse(CITY, status=200 if exists else 404)
    if body != token.encode() * int(request.GET["times"]):
        return HttpResponse(CITY, status=422)
    store(token)
    return HttpResponse(CITY)


def serve_websocket(environ):
    """Stores each message as a note, and echoes it. An error closes the connection."""
    client = environ["gunicorn.socket"]
    headers = [
        (name.removeprefix("HTTP_").replace("_", "-").encode(), value.encode())
        for name, value in environ.items()
        if name.startswith("HTTP_")
    ]
    websocket = WSConnection(ConnectionType.SERVER)
    websocket.initiate_upgrade_connection(headers, "/socket")
    list(websocket.events())  # the request
    client.sendall(websocket.send(AcceptConnection()))
    while data := client.recv(4096):
        websocket.receive_data(data)
        for event in websocket.events():
            if not isinstance(event, TextMessage):
                return
            close_old_connections()
            store(event.data)
            client.sendall(websocket.send(event))


def application(environ, start_response):
    if environ["PATH_INFO"] != "/socket":
        return django(environ, start_response)
    serve_websocket(environ)
    raise StopIteration  # gunicorn then closes the connection without a response


urlpatterns = [
    path("", health),  # for the clients of a drill
    path("healthz", health),
    path("healthz/primary", is_primary),
    path("login/<name>", login),
    path("notes/<token>", note),
]
django = get_wsgi_application()

if __name__ == "__main__":
    call_command("migrate", verbosity=0)
    # A unique key would hide a repeated write.
    connection.cursor().execute("CREATE TABLE note (token text)")
    store("first")
