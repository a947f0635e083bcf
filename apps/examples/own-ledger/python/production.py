"""The ledger of ledger.py, with a name, a token, batches and compared hashes. docs/how-to/production.md explains it.

    production.py send LEDGER        submits the lines of standard input in batches, and prints their positions
    production.py key LEDGER-COPY    writes a copy's key, and prints its line for copies.txt
    production.py run LEDGER-COPY    applies the log to data/LEDGER-COPY.db
    production.py check LEDGER-COPY  compares the copies; the exit code is 1 if any differs, and 3 if it cannot tell

The file LEDGER.token has a line "URL TOKEN" for each node. SSL_CERT_FILE can name a private CA.
"""
import base64
import hashlib
import itertools
import os
import re
import sqlite3
import sys
import time
from pathlib import Path
from threading import Thread

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from inputs import KEY, BadInput, exit_on_bad_input, read_table, read_transactions
from ledger import apply, open_database
from nodes import Nodes, check_url

BATCH_SIZE = 250
TRANSACTIONS_PER_HASH = 100
SECONDS_BETWEEN_REPORTS = 5
COPY = '[a-z0-9.-]{1,99}'
REPORT = re.compile(f'(hash:({COPY}) ([0-9]{{1,18}}) ([0-9a-f]{{64}})) ([0-9a-f]{{128}})')
TABLES = """
    CREATE TABLE IF NOT EXISTS positions (signer TEXT, id TEXT, position TEXT NOT NULL, PRIMARY KEY (signer, id));
    CREATE TABLE IF NOT EXISTS running AS SELECT 0 AS count, '' AS hash;
    CREATE TABLE IF NOT EXISTS hashes (count INTEGER PRIMARY KEY, hash TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS reports (copy TEXT PRIMARY KEY, count INTEGER NOT NULL, hash TEXT NOT NULL);
"""


def ledger_of(copy):
    return copy.rpartition('-')[0]


def connect(ledger):
    """Returns the nodes of the ledger's file. Each request reads its token anew, so a new token needs no restart."""
    def read_tokens():
        rows = read_table(f'{ledger}.token', '([!-~]+) ([!-~]+)', 'a URL and a token')
        if not rows:
            raise BadInput(f'{ledger}.token: write a URL and a token')
        return {check_url(url): token for url, token in rows}

    return Nodes(read_tokens(), lambda url: read_tokens()[url])


def submit(nodes, lines):
    """Sends the same batch until some node says that it is ordered. Returns the positions of the lines."""
    batch = {'encoding': 'base64', 'transactions': [base64.b64encode(line.encode()).decode() for line in lines]}
    answer = nodes.call('/v1/transactions?receipts=none', batch, wait_seconds=20)
    # A node that is short of memory leaves the positions out, but the batch is ordered.
    return answer.get('positions', ['ordered'] * len(lines))


def send(ledger):
    nodes = connect(ledger)
    lines = read_transactions()
    while batch := list(itertools.islice(lines, BATCH_SIZE)):
        print(*submit(nodes, batch), sep='\n', flush=True)


def apply_and_hash(db, ledger, payment, position):
    """Applies a payment, and adds its effect to the running hash."""
    effect = 'ignored'
    if applied := apply(db, payment, ledger):
        outcome, signer, id, payee = applied
        db.execute('INSERT INTO positions VALUES (?, ?, ?)', [signer, id, position])
        rows = db.execute('SELECT name, balance FROM accounts WHERE name IN (?, ?) ORDER BY name', [signer, payee])
        effect = ' '.join([outcome, signer, id, *(f'{name}={balance}' for name, balance in rows)])

    # Ignored transactions count too. So copies save their hashes at the same points, even if they disagree on validity.
    count, hash = db.execute('SELECT count + 1, hash FROM running').fetchone()
    hash = hashlib.sha256(f'{hash} {effect}'.encode()).hexdigest()
    db.execute('UPDATE running SET count = ?, hash = ?', [count, hash])
    if count % TRANSACTIONS_PER_HASH == 0:
        db.execute('INSERT INTO hashes VALUES (?, ?)', [count, hash])


def read_copies(ledger):
    """Returns the public key of each copy of this ledger, by the copy's name."""
    rows = read_table('copies.txt', f'({COPY}) ({KEY})', "a copy's name in small letters, and its key in hex")
    return {copy: bytes.fromhex(key) for copy, key in rows if ledger_of(copy) == ledger}


def reported_count(db, copy):
    return db.execute('SELECT coalesce(max(count), 0) FROM reports WHERE copy = ?', [copy]).fetchone()[0]


def record_report(db, copies, report):
    """Keeps the newest report of each copy. Forged and replayed reports are ignored."""
    signed, copy, count, hash, signature = report.groups()
    if copy not in copies or int(count) <= reported_count(db, copy):
        return

    try:
        Ed25519PublicKey.from_public_bytes(copies[copy]).verify(bytes.fromhex(signature), signed.encode())
    except InvalidSignature:
        return
    db.execute('REPLACE INTO reports VALUES (?, ?, ?)', [copy, int(count), hash])


def report_hashes(nodes, copy, key):
    """Submits the newest saved hash every few seconds, unless the log has that report."""
    db = sqlite3.connect(f'data/{copy}.db', timeout=60)
    while True:
        count, hash = db.execute('SELECT count, hash FROM hashes ORDER BY count DESC LIMIT 1').fetchone() or (0, '')
        if count > reported_count(db, copy):
            report = f'hash:{copy} {count} {hash}'
            submit(nodes, [f'{report} {key.sign(report.encode()).hex()}'])
        time.sleep(SECONDS_BETWEEN_REPORTS)


def apply_page(db, ledger, page):
    copies = read_copies(ledger)
    for transaction in page['transactions']:
        data = base64.b64decode(transaction['data'])
        name, _, payment = data.partition(b' ')
        if name == ledger.encode():
            apply_and_hash(db, ledger, payment, transaction['position'])
        elif report := REPORT.fullmatch(data.decode('latin-1')):
            record_report(db, copies, report)
    db.execute('UPDATE reader SET position = ?', [page['next']])


def run(copy):
    ledger = ledger_of(copy)
    db = open_database(f'data/{copy}.db')
    db.executescript(TABLES)
    nodes = connect(ledger)

    # The reports have their own thread and connections, so that a waiting report never delays a payment.
    key = Ed25519PrivateKey.from_private_bytes(Path(f'{copy}.key').read_bytes())
    Thread(target=report_hashes, args=[connect(ledger), copy, key], daemon=True).start()

    while True:
        [position] = db.execute('SELECT position FROM reader').fetchone()
        page = nodes.call(f'/v1/deliver?after={position}')
        if not page['current']:
            print('a node is cut off or behind', file=sys.stderr)
        with db:  # The state, the hashes and the position change together, or not at all.
            apply_page(db, ledger, page)


def check(copy):
    """Prints how each copy's newest report compares with this copy's hash. Returns the exit code."""
    db = sqlite3.connect(f'file:data/{copy}.db?mode=ro', uri=True)
    query = 'SELECT copy, count, reports.hash = hashes.hash FROM reports LEFT JOIN hashes USING (count)'
    reports = {other: (count, agrees) for other, count, agrees in db.execute(query)}

    copies = read_copies(ledger_of(copy))
    if copy not in copies:
        raise BadInput(f'copies.txt: add the line of {copy}')

    exit_code = 0
    for other in copies:
        if other not in reports:
            print(other, 'has not reported')
            exit_code = exit_code or 3
            continue
        count, agrees = reports[other]
        print(other, 'agrees' if agrees else 'DIFFERS', 'after', count, 'transactions')
        if not agrees:
            exit_code = 1
    return exit_code


def create_key(copy):
    seed = os.urandom(32)
    os.umask(0o027)
    with open(f'{copy}.key', 'xb') as file:
        file.write(seed)
    print(copy, Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes(Encoding.Raw, PublicFormat.Raw).hex())


with exit_on_bad_input():
    match sys.argv[1:]:
        case ['send', ledger]:
            send(ledger)
        case ['key', copy] if ledger_of(copy) and re.fullmatch(COPY, copy):
            create_key(copy)
        case ['run', copy] if ledger_of(copy):
            run(copy)
        case ['check', copy] if ledger_of(copy):
            sys.exit(check(copy))
        case _:
            sys.exit(__doc__)
