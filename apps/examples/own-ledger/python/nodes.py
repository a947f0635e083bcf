"""Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.

Each node has a thread, and the threads take turns at one queue of requests. So a silent node blocks only its own thread.
A token reaches only its node: a request uses no proxy, follows no redirect, and needs TLS beyond loopback.
"""
import json
import os
import re
import ssl
import sys
import time
from queue import SimpleQueue
from threading import Event, Thread
from urllib.request import HTTPHandler, HTTPSHandler, OpenerDirector, Request

from inputs import BLANKS, BadInput, read_text

NODE_URL = re.compile(r'(?ai)(https?)://([a-z0-9._-]+|\[[0-9a-f:.]+\])(?::([0-9]{1,5}))?(/[\w./~%-]*)?')
LOOPBACK = re.compile(r'(?ai)localhost|\[::1\]|127(\.(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])){3}')


def check_url(url):
    """Returns the URL without a last slash. The error does not quote the URL, which may have a password."""
    if not (match := NODE_URL.fullmatch(url)) or int(match[3] or 0) > 65535:
        raise BadInput('give each URL as https://HOST:PORT, without a user or a password')
    return match[1].lower() + url[len(match[1]):].rstrip('/')


def headers_for(url, token):
    """Returns the headers of a request. Raises BadInput if the network could read the token."""
    headers = {'content-type': 'application/json'}
    if not (token := (token or '').strip(BLANKS + '\r')):
        return headers
    if not re.fullmatch('[!-~]+', token):
        raise BadInput('a token is one word in ASCII; give it without its URL')
    if token.lower().startswith('synod_'):
        token = token.lower()

    scheme, host, _, _ = NODE_URL.fullmatch(url).groups()
    if scheme == 'http' and not LOOPBACK.fullmatch(host) and os.environ.get('SYNOD_ALLOW_HTTP') != '1':
        raise BadInput(f'{url}: the network could read the token; use https://, or set SYNOD_ALLOW_HTTP=1')
    return headers | {'authorization': f'Bearer {token}'}


def tls_context():
    """Trusts only the certificates in SSL_CERT_FILE, or else those of the system."""
    if not (path := os.environ.get('SSL_CERT_FILE')):
        return ssl.create_default_context()
    certificates = re.findall('-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----', read_text(path))
    try:
        return ssl.create_default_context(cadata='\n'.join(certificates) + '\n')
    except (ssl.SSLError, TypeError):
        raise BadInput(f'{path}: give certificates in PEM format') from None


class Call:
    def __init__(self, path, body, timeout):
        self.path, self.body, self.timeout = path, body, timeout
        self.done = Event()
        self.answer = None
        self.refused_by = set()


class Nodes:
    def __init__(self, urls, token_for=lambda url: os.environ.get('SYNOD_TOKEN')):
        self.urls, self.token_for, self.queue = set(map(check_url, urls)), token_for, SimpleQueue()
        for url in self.urls:
            headers_for(url, token_for(url))

        # `urlopen` would add the handlers for proxies and redirects, and both pass the token on.
        self.opener = OpenerDirector()
        self.opener.add_handler(HTTPHandler())
        if any(url.startswith('https:') for url in self.urls):
            self.opener.add_handler(HTTPSHandler(context=tls_context()))

        for url in self.urls:
            Thread(target=self.send_calls, args=[url], daemon=True).start()

    def call(self, path, body=None, wait_seconds=5):
        """Returns the JSON of the first 200. After each second without one, a further node gets the same request."""
        call = Call(f'{path}&timeout={wait_seconds * 1000}', body and json.dumps(body).encode(), wait_seconds + 5)
        for _ in self.urls:
            self.queue.put(call)
            if call.done.wait(1):
                break
        call.done.wait()
        return call.answer

    def send_calls(self, url):
        """Sends calls to one node, and puts those that fail back. Exits with code 2 if all nodes refuse a call."""
        while call := self.queue.get():
            if call.done.is_set():
                continue
            status, answer = self.send(url, call)
            if status == 200 and is_of_node(answer):
                call.answer = answer
                call.done.set()
                continue

            sys.stderr.write(f'{url} {status} {answer}\n')
            if is_final(status, answer):
                call.refused_by.add(url)
            if call.refused_by == self.urls:
                os._exit(2)
            self.queue.put(call)
            time.sleep(0.5)

    def send(self, url, call):
        """Returns the status, and the answer's JSON or bytes. The status is 0 if no whole answer has come."""
        try:
            request = Request(url + call.path, call.body, headers_for(url, self.token_for(url)))
            with self.opener.open(request, timeout=call.timeout) as answer:
                body = answer.read()
        except Exception as error:
            return 0, repr(error)

        try:
            return answer.status, json.loads(body)
        except ValueError:
            return answer.status, body[:200]


def is_of_node(answer):
    """True for a page of transactions, or for the answer to a submission. Another server may answer with 200 too."""
    match answer:
        case {'next': str(), 'transactions': list()} | {'height': int()}:
            return True
    return False


def is_final(status, answer):
    """True if a retry at the same node cannot help. Only the errors of a submission have the field `retryable`."""
    match answer:
        case {'error': {'retryable': retryable}}:
            return not retryable
    return 300 <= status < 500 and status not in (408, 429)
