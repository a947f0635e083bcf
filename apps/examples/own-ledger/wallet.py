"""The users' side of the example ledgers: keys, and signed payments. It knows nothing of synod.

    python3 wallet.py open alice bob     writes alice.key, bob.key and accounts.txt
    python3 wallet.py pay alice 1 bob 5  prints Alice's payment with the id 1
    python3 wallet.py sign coins         signs each input line, such as "alice 1 bob 5", for the ledger "coins"
"""
import os
import re
import sys
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from python.inputs import NAME, PAYMENT, BadInput, exit_on_bad_input, read_lines, with_single_spaces


def open_accounts(names):
    if len(set(names)) < len(names) or not all(re.fullmatch(NAME, name) for name in names):
        raise BadInput('give each name once, in up to 32 small letters')
    for path in ['accounts.txt', *(f'{name}.key' for name in names)]:
        if Path(path).exists():
            raise BadInput(f'{path} exists already; use another folder')

    os.umask(0o077)
    with open('accounts.txt', 'x') as accounts:
        for name in names:
            seed = os.urandom(32)
            with open(f'{name}.key', 'xb') as file:
                file.write(seed)
            key = Ed25519PrivateKey.from_private_bytes(seed).public_key()
            print(name, key.public_bytes(Encoding.Raw, PublicFormat.Raw).hex(), 1000, file=accounts)


def sign(ledger, payment, source):
    """Returns the payment with its signature. Refuses a payment that every ledger would ignore."""
    if not (match := re.fullmatch(PAYMENT, payment)):
        raise BadInput(f'{source}: write a payment such as "alice rent-1 bob 5", in small letters and whole coins')
    key = Ed25519PrivateKey.from_private_bytes(Path(f'{match[1]}.key').read_bytes())
    return payment + ' ' + key.sign(f'{ledger} {payment}'.encode()).hex()


with exit_on_bad_input():
    match sys.argv[1:]:
        case ['open', *names] if names:
            open_accounts(names)
        case ['pay', *words] if len(words) == 4:
            print(sign('own-ledger', ' '.join(words), 'the arguments'))
        case ['sign', ledger]:
            for number, line in read_lines(sys.stdin.buffer, 'standard input'):
                print(ledger, sign(ledger, with_single_spaces(line), f'standard input, line {number}'))
        case _:
            sys.exit(__doc__)
