"""Speaks ACME (RFC 8555) with a certificate authority, by way of certbot's library.

All methods block, so the issuer calls them in a thread. None of them waits for the CA to make
progress. Only edges with automatic certificates import this module.
"""

import base64
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlsplit

import requests
from acme import challenges, client, errors, messages
from cryptography import x509
from josepy import json_util, jwa, jwk
from josepy.errors import Error as JoseError
from requests.adapters import HTTPAdapter

from gslb import __version__
from gslb.common.outbound import proxy_for
from gslb.common.retry_after import parse_retry_after
from gslb.common.text import one_line, quoted
from gslb.config.load import SECRET_BYTES_MAX, read_text
from gslb.config.schema.acme import AcmeSection, is_mac_key
from gslb.control.certificates.acme.models import (
    TOKEN_PATTERN,
    AccountRefused,
    OrderError,
    OrderProgress,
    RenewalWindow,
)
from gslb.http.tls.outbound import tls_context

TIMEOUT_S = 20
RESPONSE_MAX_BYTES = 256 << 10
NONCE_TRIES_MAX = 15  # the library makes two requests in each
DETAIL_MAX = 200  # characters of the CA's explanation
BRIEF_LIMIT_MAX_S = 600  # a limit on accounts that lasts longer counts as a refusal
CAA_IDENTITIES_MAX = 32
KEY_COMPROMISE = 1  # the reason for a revocation (RFC 5280 §5.3.1)
# What the library raises for a response that doesn't have the expected form.
_MALFORMED = (
    errors.Error,
    JoseError,
    AttributeError,
    LookupError,
    RecursionError,
    TypeError,
    ValueError,
)


class _NewOrder(messages.NewOrder):
    """An order that may name the certificate that it renews (RFC 9773 §5)."""

    replaces: str | None = json_util.field("replaces", omitempty=True)


class _OutboundAdapter(HTTPAdapter):
    """Makes `requests` use gslb's own TLS context and choice of proxy."""

    def __init__(self, ca: str | None) -> None:
        super().__init__()
        self._ca = ca

    def send(self, request: Any, *args: Any, **kwargs: Any) -> requests.Response:
        kwargs["proxies"] = {"https": proxy_for(request.url)}
        return super().send(request, *args, **kwargs)

    def build_connection_pool_key_attributes(self, *args: Any, **kwargs: Any) -> Any:
        host, _ = super().build_connection_pool_key_attributes(*args, **kwargs)
        return host, {"ssl_context": tls_context(self._ca)}

    def cert_verify(self, *_: Any, **__: Any) -> None:
        """Leave verification to the context. The base class would add the CAs of certifi to it."""


class _Network(client.ClientNetwork):
    """Adds a size limit, more retries after a bad nonce, and access to the last response.

    Attributes:
        status: The status of the last response.
        retry_after_s: Its Retry-After, or 0.
    """

    def __init__(self, key: str, settings: AcmeSection) -> None:
        super().__init__(
            jwk.JWKEC.load(key.encode()),
            alg=jwa.ES256,
            user_agent=f"gslb/{__version__}",
            timeout=TIMEOUT_S,
        )
        self.status = 0
        self.retry_after_s = 0.0
        self.session.hooks["response"].append(self._read)
        self.session.trust_env = False
        self.session.mount("https://", _OutboundAdapter(settings.ca))

        # The CA chooses all other URLs, also by redirects. Without TLS, they could lead to a service
        # that trusts this host, such as a cloud's metadata. ACME requires HTTPS (RFC 8555 §6.1).
        if settings.directory.startswith("https://"):
            del self.session.adapters["http://"]

    def _read(self, response: requests.Response, **_: object) -> None:
        self.status = response.status_code
        self.retry_after_s = parse_retry_after(response.headers.get("Retry-After", ""), time.time())
        body = bytearray()
        for chunk in response.iter_content(16_384):
            body += chunk
            if len(body) > RESPONSE_MAX_BYTES:
                response.close()
                raise ValueError(f"it is longer than {RESPONSE_MAX_BYTES} bytes")
        response._content = bytes(body)  # noqa: SLF001 - requests has no limit of its own

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        for _ in range(NONCE_TRIES_MAX - 1):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*args, **kwargs)


@dataclass(slots=True)
class AcmeOrder:
    """An order in progress.

    Attributes:
        url: Where it is polled.
        text: The text of its TXT record, or the body of the response to its HTTP challenge; "" if
            the CA needs no proof.
        token: The last segment of the path of its HTTP challenge; "" if it has none.
        unanswered: Its challenge, if the next step is to answer that.
        is_answered: Whether the CA has confirmed an answer.
    """

    url: str
    text: str = ""
    token: str = ""
    unanswered: messages.ChallengeBody | None = None
    is_answered: bool = False


class AcmeClient:
    """A session with the CA, for one call at a time. All methods raise OrderError.

    Args:
        settings: The section `acme`.
        account_key: The private key of this edge's account, in PEM.
    """

    def __init__(self, settings: AcmeSection, account_key: str) -> None:
        self._settings = settings
        self._host = urlsplit(settings.directory).hostname
        self._network = _Network(account_key, settings)
        with self._explained(affects_all=True):
            self._directory = client.ClientV2.get_directory(settings.directory, self._network)
        self._acme = client.ClientV2(self._directory, self._network)

    @property
    def caa_identities(self) -> tuple[str, ...]:
        """The names by which CAA records allow this CA, in lower case; () if it doesn't say."""
        names = self._directory.meta.caa_identities
        if not isinstance(names, tuple):
            return ()
        hosts = (name.lower() for name in names[:CAA_IDENTITIES_MAX] if isinstance(name, str))
        return tuple(host for host in hosts if re.fullmatch(r"[a-z0-9.-]{1,253}", host))

    def register(self, edge: str = "") -> None:
        """Create the account of this key, or find it. Raises AccountRefused if the CA objects."""
        if self._network.account is not None:
            return
        with self._explained(affects_all=True, refusal=AccountRefused):
            registration = messages.NewRegistration.from_data(
                email=self._settings.email,
                terms_of_service_agreed=self._settings.agree_to_terms,
                external_account_binding=self._binding(edge),
            )
            try:
                self._acme.new_account(registration)
            except errors.ConflictError as existing:
                self._network.account = messages.RegistrationResource(
                    body=messages.Registration(), uri=existing.location
                )

    def deactivate(self) -> bool:
        """Deactivate the account of this key for good (RFC 8555 §7.3.6). Return whether it exists."""
        with self._explained():
            try:
                lookup = messages.NewRegistration(only_return_existing=True)
                url = self._post(self._directory["newAccount"], lookup).headers["Location"]
            except messages.Error as error:
                if error.code not in {"accountDoesNotExist", "unauthorized"}:
                    raise
                return error.code == "unauthorized"  # as for one that is deactivated already
            self._network.account = messages.RegistrationResource(
                body=messages.Registration(), uri=url
            )
            self._post(url, messages.UpdateRegistration(status="deactivated"))
        return True

    def _binding(self, edge: str) -> dict[str, Any] | None:
        if own := self._settings.edge_accounts.get(edge):
            key_id, key = own.key_id, _read_mac_key(own.key_file)
        elif shared := self._settings.external_account:
            key_id, key = shared.key_id, shared.key
        elif self._acme.external_account_required():
            text = f"{self._host} requires acme.external_account or acme.edge_accounts"
            raise AccountRefused(text, affects_all=True)
        else:
            return None
        return messages.ExternalAccountBinding.from_data(
            self._key().public_key(), key_id, key, self._directory
        )

    def _key(self) -> jwk.JWK:
        return cast("jwk.JWK", self._network.key)

    # Orders

    def begin(self, name: str, replaced_chain: str, *, by_http: bool = False) -> AcmeOrder:
        """Create an order. The CA may reuse an authorization that is valid or being validated.

        Args:
            name: The only name of the certificate.
            replaced_chain: The certificate that it renews; "" for none.
            by_http: Whether to use the HTTP challenge (RFC 8555 §8.3) instead of that of DNS.
        """
        with self._explained():
            response = self._new_order(name, replaced_chain)
            order = AcmeOrder(response.headers["Location"])
            [url] = messages.Order.from_json(response.json()).authorizations
            document = self._post(url).json()
            authorization = messages.Authorization.from_json(document)
            if authorization.status != messages.STATUS_VALID:
                challenge = self._challenge(authorization, by_http=by_http)
                if by_http:
                    order.token = _http_token(document)
                    order.text = f"{order.token}.{_base64(self._key().thumbprint())}"
                else:
                    order.text = challenge.chall.validation(self._key())
                if challenge.status == messages.STATUS_PENDING:
                    order.unanswered = challenge
        return order

    def _challenge(
        self, authorization: messages.Authorization, *, by_http: bool
    ) -> messages.ChallengeBody:
        for challenge in authorization.challenges:
            if isinstance(challenge.chall, challenges.HTTP01 if by_http else challenges.DNS01):
                return challenge
        raise OrderError(f"{self._host} offers no {'HTTP' if by_http else 'DNS'} challenge")

    def _new_order(self, name: str, replaced_chain: str) -> requests.Response:
        identifier = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=name)
        order = _NewOrder(identifiers=[identifier], profile=self._settings.profile)
        url = self._directory["newOrder"]
        replaces = self._certificate_id(replaced_chain) if replaced_chain else ""
        if replaces:
            try:
                return self._post(url, order.update(replaces=replaces))
            except messages.Error, errors.ConflictError:
                # It may belong to the account of another edge, or be replaced by a lost order.
                if self._network.status >= HTTPStatus.TOO_MANY_REQUESTS:
                    raise
        return self._post(url, order)

    def advance(self, order: AcmeOrder, request: bytes) -> OrderProgress:
        """Take the next step of an order, once its challenge is served.

        After a failure, the next call asks for the state, since the CA may have got the request.

        Args:
            order: The result of `begin`.
            request: The certificate signing request, in PEM.
        """
        with self._explained():
            if order.unanswered is not None:
                return self._answer(order, order.unanswered)

            state = messages.Order.from_json(self._post(order.url).json())
            if state.status == messages.STATUS_PENDING and order.text:
                return self._follow_challenge(order, state)
            if state.status == messages.STATUS_READY:
                finalization = messages.CertificateRequest(csr=x509.load_pem_x509_csr(request))
                state = messages.Order.from_json(self._post(state.finalize, finalization).json())
            if state.status == messages.STATUS_VALID and state.certificate:
                return OrderProgress(self._post(state.certificate).text)
            if state.status == messages.STATUS_INVALID:
                reasons = [challenge.error for challenge in self._authorization(state).challenges]
                unexplained = OrderError(f"{self._host} has rejected the order without a reason")
                raise next(filter(None, [*reasons, state.error]), unexplained)
            return OrderProgress("", self._network.retry_after_s)

    def _answer(self, order: AcmeOrder, challenge: messages.ChallengeBody) -> OrderProgress:
        order.unanswered = None
        self._post(challenge.uri, challenge.chall.response(self._key()))
        order.is_answered = True
        return OrderProgress("", self._network.retry_after_s)

    def _follow_challenge(self, order: AcmeOrder, state: messages.Order) -> OrderProgress:
        """Read why a validation has failed, and have it repeated (RFC 8555 §8.2).

        A challenge that is `processing` is repeated by the CA. step-ca leaves it `pending` with
        an error, and looks again only after another answer.
        """
        retry_after_s = self._network.retry_after_s
        authorization = self._authorization(state)
        retry_after_s = max(retry_after_s, self._network.retry_after_s)
        if authorization.status != messages.STATUS_PENDING:
            return OrderProgress("", retry_after_s)
        challenge = self._challenge(authorization, by_http=bool(order.token))
        if challenge.status == messages.STATUS_PENDING and (
            challenge.error or not order.is_answered
        ):
            order.unanswered = challenge
        if challenge.error is None:
            return OrderProgress("", retry_after_s)
        text = f"{self._host} can't validate the challenge: {_reason(challenge.error)}"
        return OrderProgress("", retry_after_s, text)

    def _authorization(self, order: messages.Order) -> messages.Authorization:
        [url] = order.authorizations
        return cast(
            "messages.Authorization", messages.Authorization.from_json(self._post(url).json())
        )

    def _post(self, url: str, message: object = None) -> requests.Response:
        return self._network.post(url, message, new_nonce_url=self._directory["newNonce"])

    # Issued certificates

    def renewal_window(self, chain: str) -> RenewalWindow | None:
        """Ask when to renew a certificate (RFC 9773). Return None if the CA doesn't say."""
        with self._explained():
            identifier = self._certificate_id(chain)
            if not identifier:
                return None
            response = self._network.get(f"{self._directory['renewalInfo']}/{identifier}")
            window = messages.RenewalInfo.from_json(response.json()).suggested_window
            start = window.start.timestamp()
            end = window.end.timestamp()
        return RenewalWindow(start, end, self._network.retry_after_s) if start < end else None

    def _certificate_id(self, chain: str) -> str:
        """Return the identifier of a certificate (RFC 9773 §4.1); "" if the CA has no use for it."""
        if not hasattr(self._directory, "renewalInfo"):
            return ""
        leaf = x509.load_pem_x509_certificate(chain.encode())
        try:
            authority = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
        except x509.ExtensionNotFound:
            return ""
        serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
        parts = (authority.key_identifier or b"", serial)
        return ".".join(map(_base64, parts))

    def revoke(self, chain: str, key: str) -> None:
        """Revoke a certificate whose key has leaked.

        The request is signed with that key. This works at any edge, and proves the compromise.
        """
        leaf = x509.load_pem_x509_certificate(chain.encode())
        holder = client.ClientV2(self._directory, _Network(key, self._settings))
        with self._explained():
            try:
                holder.revoke(leaf, KEY_COMPROMISE)
            except messages.Error as error:
                if not error.typ.endswith(":alreadyRevoked"):
                    raise

    @contextmanager
    def _explained(
        self, *, affects_all: bool = False, refusal: type[OrderError] = OrderError
    ) -> Iterator[None]:
        """Convert the exceptions of the library to OrderError; to `refusal` if the CA objects."""
        network = self._network
        network.status = 0
        network.retry_after_s = 0.0
        try:
            yield
        except requests.exceptions.SSLError as error:
            text = f"TLS with {self._host} fails; a private CA needs acme.ca: {_root_cause(error)}"
            raise OrderError(text, affects_all=True, is_temporary=True) from error
        except requests.exceptions.InvalidSchema as error:
            raise OrderError(f"{self._host} names a URL without HTTPS", affects_all=True) from error
        except requests.exceptions.JSONDecodeError as error:
            raise OrderError(f"{self._host} doesn't respond with JSON", affects_all=True) from error
        except OSError as error:
            text = f"{self._host} can't be reached: {_root_cause(error)}"
            raise OrderError(text, affects_all=True, is_temporary=True) from error
        except _MALFORMED as error:
            if isinstance(error, messages.Error):
                text = f"refuses: {_reason(error)}"
            elif network.status >= HTTPStatus.BAD_REQUEST:
                text = f"responds with status {network.status}"
            else:
                text = f"sends an invalid response: {_excerpt(error)}"
            has_failed = network.status >= HTTPStatus.BAD_REQUEST
            is_down = network.status >= HTTPStatus.INTERNAL_SERVER_ERROR
            # That of a successful poll is no limit, even if the order in it is invalid.
            retry_after_s = network.retry_after_s if has_failed else 0.0
            is_limited = network.status == HTTPStatus.TOO_MANY_REQUESTS
            # The CA explains its own limits (RFC 8555 §6.6). Any other 429 is from a busy proxy.
            is_down |= is_limited and not isinstance(error, messages.Error)
            is_brief = is_limited and retry_after_s <= BRIEF_LIMIT_MAX_S
            raise (refusal if has_failed and not is_down and not is_brief else OrderError)(
                f"{self._host} {text}",
                retry_after_s,
                affects_all=affects_all or is_down,
                is_temporary=is_down or (is_limited and retry_after_s > 0),
                kind=_kind(error) if isinstance(error, messages.Error) else "",
            ) from error


def _read_mac_key(path: str) -> str:
    try:
        key = read_text(Path(path), SECRET_BYTES_MAX).removeprefix("\ufeff").strip()
    except ValueError as error:
        raise AccountRefused(f"acme.edge_accounts: {error}", affects_all=True) from None
    if not is_mac_key(key):
        raise AccountRefused(f"acme.edge_accounts: {path} has no key in Base64", affects_all=True)
    return key


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _http_token(authorization: dict[str, Any]) -> str:
    """Return the token as the CA has sent it. The library drops the characters that are invalid."""
    offered = (one for one in authorization["challenges"] if one["type"] == challenges.HTTP01.typ)
    token: str = next(offered)["token"]
    if not re.fullmatch(TOKEN_PATTERN, token):
        raise ValueError("the token of its HTTP challenge is malformed")
    return token


def _kind(problem: messages.Error) -> str:
    """Return the type of an error. That of a compound one is in its parts (RFC 8555 §6.7.1)."""
    if problem.code == "compound" and problem.subproblems:
        problem = problem.subproblems[0]
    match = re.fullmatch(f"{messages.ERROR_PREFIX}([A-Za-z]{{1,40}})", str(problem.typ))
    return match[1] if match else ""


def _reason(problem: messages.Error) -> str:
    kind = str(problem.typ).rpartition(":")[2]
    return _excerpt(f"{kind}: {problem.detail or problem.title}")


def _root_cause(error: BaseException) -> str:
    """Return the innermost message. Those of `requests` consist mostly of its own objects."""
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    if isinstance(error, OSError) and error.strerror:  # the words of the system or of OpenSSL
        return one_line(str(error.strerror)[:DETAIL_MAX])
    return _excerpt(error)


def _excerpt(words: object) -> str:
    """Quote the beginning of a text that the CA may have chosen."""
    return quoted(str(words)[:DETAIL_MAX])
