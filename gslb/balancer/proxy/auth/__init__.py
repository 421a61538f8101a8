"""Logins: passwords and single sign-on.

- `logins.py` has the step that each request passes before it gets a server of this region, and the wait
  for a verdict.
- `passwords.py` gives the verdict for `auth.basic`, and `hasher.py` computes its hashes.
- `subrequest.py` asks the pool of `auth.forward`. `sign_on.py` writes the question, and reads the answer.

`../identity.py` keeps clients from sending the fields that name a user, also to other regions.
"""
