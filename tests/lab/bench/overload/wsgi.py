"""The application for gunicorn: `GET /400` occupies a worker for 400 ms."""

import time


def application(environ, start_response):
    time.sleep(int(environ["PATH_INFO"][1:]) / 1000)
    start_response("200 OK", [("Content-Length", "2")])
    return [b"ok"]
