"""The users' side of the example ledgers: keys, and signed payments. It knows nothing of synod.

    python3 wallet.py open alice bob     writes alice.key, bob.key and accounts.txt
    python3 wallet.py pay alice 1 bob 5  prints Alice's payment with the id 1
    python3 wallet.py sign coins         signs each input line, such as "alice 1 bob 5", for the ledger "coins"
"""
import os
import sys
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat


def sign(signer, text):
    return Ed25519PrivateKey.from_private_bytes(Path(f'{signer}.key').read_bytes()).sign(text.encode()).hex()


match sys.argv[1:]:
    case ['open', *names]:
        os.umask(0o077)
        with open('accounts.txt', 'x') as accounts:
            for name in names:
                seed = os.urandom(32)
                with open(f'{name}.key', 'xb') as file:
                    file.write(seed)
                key = Ed25519PrivateKey.from_private_bytes(seed).public_key()
                print(name, key.public_bytes(Encoding.Raw, PublicFormat.Raw).hex(), 1000, file=accounts)
    case ['pay', signer, id, payee, amount]:
        payment = f'{signer} {id} {payee} {amount}'
        print(payment, sign(signer, f'own-ledger {payment}'))
    case ['sign', ledger]:
        for payment in filter(None, map(str.strip, sys.stdin)):
            print(ledger, payment, sign(payment.split()[0], f'{ledger} {payment}'))
    case _:
        sys.exit(__doc__)
