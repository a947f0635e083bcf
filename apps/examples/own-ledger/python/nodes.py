"""Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.

Each node has a thread, and the threads take turns at one queue of requests. So a silent node blocks only its own thread.
"""
import json
import os
import sys
import time
from queue import SimpleQueue
from threading import Event, Thread
from urllib.error import HTTPError
from urllib.request import Request, urlopen


class Call:
    def __init__(self, path, body, timeout):
        self.path, self.body, self.timeout = path, body, timeout
        self.done = Event()
        self.answer = None
        self.refused_by = set()


class Nodes:
    def __init__(self, urls, token_for=lambda url: os.environ.get('SYNOD_TOKEN')):
        self.urls, self.token_for, self.queue = set(urls), token_for, SimpleQueue()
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
            if status == 200:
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
        """Returns the status and the JSON of the answer. The status is 0 if no whole answer has come."""
        try:
            headers = {'content-type': 'application/json'}
            if token := self.token_for(url):
                headers['authorization'] = f'Bearer {token}'
            try:
                answer = urlopen(Request(url + call.path, call.body, headers), timeout=call.timeout)
            except HTTPError as error:
                answer = error
            return answer.status, json.load(answer)
        except Exception as error:
            return 0, repr(error)


def is_final(status, answer):
    """True if a retry at the same node cannot help. Only the errors of a submission have the field `retryable`."""
    match answer:
        case {'error': {'retryable': retryable}}:
            return not retryable
    return 400 <= status < 500 and status not in (408, 429)
