"""The users' side of the example ledgers: keys, and signed payments. It knows nothing of synod.

    python3 wallet.py open alice bob     writes alice.key, bob.key and accounts.txt
    python3 wallet.py pay alice 1 bob 5  prints Alice's payment with the id 1
"""
import os
import sys
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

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
        key = Ed25519PrivateKey.from_private_bytes(Path(f'{signer}.key').read_bytes())
        print(payment, key.sign(f'own-ledger {payment}'.encode()).hex())
    case _:
        sys.exit(__doc__)
