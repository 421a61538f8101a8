"""Logins: passwords and single sign-on."""
