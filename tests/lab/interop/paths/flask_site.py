"""Answers with the path that Flask has seen. It runs in Debian's Python."""

import flask

application = flask.Flask(__name__)
application.before_request(lambda: flask.request.path)
