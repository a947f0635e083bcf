"""A ledger that synod orders. docs/manual/own-ledger.md explains it.

    python3 python/ledger.py run URL... DATABASE  applies the log, as the nodes at the URLs deliver it
    python3 python/ledger.py send URL...          submits each line of standard input

SYNOD_TOKEN can hold a token, and SSL_CERT_FILE can name a private CA.
"""
import base64
import re
import sqlite3
import sys

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from inputs import PAYMENT, exit_on_bad_input, read_accounts, read_text, read_transactions
from nodes import Nodes

SIGNED_PAYMENT = re.compile(f'({PAYMENT}) ([0-9a-f]{{128}})')


def submit(nodes, data):
    """Sends the same bytes until some node says that they are ordered. Returns their height."""
    return nodes.call('/v1/transactions?receipts=none', {'encoding': 'hex', 'transactions': [data.hex()]})['height']


def apply(db, data, ledger='own-ledger'):
    """Applies a new payment, and returns its effect. Anybody can have any bytes ordered, so all other bytes are ignored."""
    match = SIGNED_PAYMENT.fullmatch(data.decode('latin-1'))
    if not match:
        return
    payment, signer, id, payee, amount, signature = match.groups()
    account = db.execute('SELECT key, balance FROM accounts WHERE name = ?', [signer]).fetchone()
    if not account or db.execute('SELECT 1 FROM payments WHERE signer = ? AND id = ?', [signer, id]).fetchone():
        return
    try:
        key = Ed25519PublicKey.from_public_bytes(bytes.fromhex(account[0]))
        key.verify(bytes.fromhex(signature), f'{ledger} {payment}'.encode())
    except InvalidSignature:
        return
    credit = 'UPDATE accounts SET balance = balance + ? WHERE name = ?'
    outcome = 'refused'
    if int(amount) <= account[1] and db.execute(credit, [int(amount), payee]).rowcount == 1:
        db.execute(credit, [-int(amount), signer])
        outcome = 'paid'
    # A refusal uses the id too. Otherwise a replay could pay later.
    db.execute('INSERT INTO payments VALUES (?, ?, ?)', [signer, id, outcome])
    print(outcome, payment, flush=True)
    return outcome, signer, id, payee


def open_database(path):
    schema, accounts = read_text('schema.sql'), read_accounts()
    db = sqlite3.connect(path)
    db.executescript(schema)
    with db:
        db.executemany('INSERT OR IGNORE INTO accounts VALUES (?, ?, ?)', accounts)
    return db


def run(nodes, path):
    db = open_database(path)
    while True:
        [position] = db.execute('SELECT position FROM reader').fetchone()
        page = nodes.call(f'/v1/deliver?after={position}')
        if not page['current']:
            print('a node is cut off or behind', file=sys.stderr)
        with db:  # The balances, the used ids and the position change together, or not at all.
            for transaction in page['transactions']:
                apply(db, base64.b64decode(transaction['data']))
            db.execute('UPDATE reader SET position = ?', [page['next']])


if __name__ == '__main__':
    with exit_on_bad_input():
        match sys.argv[1:]:
            case ['run', *urls, path] if urls and '://' not in path:
                run(Nodes(urls), path)
            case ['send', *urls] if urls:
                nodes = Nodes(urls)
                for line in read_transactions():
                    print('ordered in block', submit(nodes, line.encode()), flush=True)
            case _:
                sys.exit(__doc__)
