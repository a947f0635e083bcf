#!/usr/bin/env python3
"""Verifies synod's proofs offline: receipts, values, lists, outcomes and fates (docs/reference/proofs.md).

Only the genesis document and the hashes of accepted recoveries are trusted. Needs PyNaCl, and nothing of synod.
Prints the proved facts as JSON. The exit code is 3 if the file proves nothing.
"""
import argparse, base64, hashlib, json, struct, sys
from collections import namedtuple
from pathlib import Path

from nacl.bindings import crypto_core_ed25519_is_valid_point
from nacl.exceptions import CryptoError
from nacl.signing import VerifyKey

RULES = 4  # The highest rules that this file knows. Later ones may change what a proof means.
PREPARE, COMMIT, DECIDED = 1, 2, 3
MALFORMED = ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError, struct.error
ANSWER_FIELDS = set('path data height time blockHash hash value proof statements epochs fresh'.split())
unhex = bytes.fromhex
Header = namedtuple('Header', 'tag chain epoch height parent time transaction_root log_root count handover hash')
# `start` is the last header of the epoch before, or None. Earlier statements count only below `revoked_from`.
Epoch = namedtuple('Epoch', 'keys quorum is_byzantine start revoked_from is_recovery')

class NotProved(Exception):
    """The file proves nothing."""

def need(condition, reason):
    if not condition:
        raise NotProved(reason)

def sha256(*parts):
    return hashlib.sha256(b''.join(parts)).digest()

def tag(name):
    return f'synod-v1:{name}'.encode().ljust(16, b'\0')

def is_signed(key, message, signature):
    """libsodium accepts keys of mixed order, and synod does not, so the key is checked first."""
    try:
        VerifyKey(key).verify(message, signature)
        return crypto_core_ed25519_is_valid_point(key)
    except CryptoError:
        return False

def packed(number):
    """Returns the shortest MessagePack form of a number. A statement needs no more of that format."""
    size = min(size for size in (1, 2, 4, 8) if number < 256**size)
    prefix = b'' if number < 128 else bytes([0xCB + size.bit_length()])
    return prefix + number.to_bytes(size, 'big')

def range_root(leaves, first, size, left, right):
    """Returns the RFC 6962 root of `size` leaves, given some neighbours and the siblings on both of their sides."""
    level = [sha256(b'\0', leaf) for leaf in leaves]
    need(type(first) is int and 0 <= first <= size - len(level), 'the position is outside the tree')
    while size > 1:
        end = first + len(level)
        level = ([left.pop(0)] if first % 2 else []) + level + ([right.pop(0)] if end % 2 and end < size else [])
        pairs = [level[at:at + 2] for at in range(0, len(level), 2)]
        level = [sha256(b'\1', *pair) if len(pair) == 2 else pair[0] for pair in pairs]
        first, size = first // 2, (size + 1) // 2
    need(not left and not right, 'the Merkle proof is too long')
    return level[0]

def leaf_root(leaf, index, size, path):
    siblings = [unhex(each) for each in path]  # One list serves both sides: it is in order from the leaf up.
    return range_root([leaf], index, size, siblings, siblings)

class Chain:
    """The known epochs. Each is proved by the signatures of the one before."""

    def __init__(self, genesis, recoveries=()):
        self.id, self.recoveries, document = sha256(tag('genesis'), genesis), recoveries, json.loads(genesis)
        need(document['rules'] <= RULES, 'the rules are unknown')
        keys = [unhex(member['publicKey']) for member in document['members']]
        is_byzantine = document['protocol'] == 'pbft'
        liars = (len(keys) - 1) // 3 if is_byzantine else 0
        self.epochs = [Epoch(keys, (len(keys) + liars) // 2 + 1, is_byzantine, None, 0, False)]

    def header(self, data):
        header = Header(*struct.unpack('>16s32sQQ32sQ4x32s32s76xI4x32s', data), sha256(data))
        need(header.tag == tag('header') and header.chain == self.id, 'the header is of another chain')
        return header

    def voters(self, header, phase, view, signatures):
        """Returns the keys that have certified a block. In crash-fault mode, one member states the decision."""
        epoch = self.epochs[header.epoch]
        need(header.height > (epoch.start.height if epoch.start else 0), 'the block is older than its epoch')
        vote = tag('vote') + self.id + struct.pack('>QBQQ', header.epoch, phase, view, header.height) + header.hash
        keys = {epoch.keys[index] for index, signature in signatures if is_signed(epoch.keys[index], vote, signature)}
        need(len(keys) >= block_signers(epoch), 'no quorum has certified the block')
        return keys

    def add_epoch(self, proof):
        header, votes_at = self.header(proof[:288]), 332 + 32 * proof[331]
        handover = proof[288:votes_at]
        number, rules, revoked_from, is_recovery, is_byzantine, quorum = struct.unpack('>16xQQQ??Bx', handover[:44])
        keys = [handover[at:at + 32] for at in range(44, len(handover), 32)]
        epoch = Epoch(keys, quorum, is_byzantine, header, revoked_from, is_recovery)
        if number < len(self.epochs):
            return need(epoch == self.epochs[number], 'two histories: the epoch differs from the known one')
        need(number == len(self.epochs), 'an earlier epoch proof is missing')
        phase, view, count = struct.unpack_from('>BQB', proof, votes_at)
        control_at = votes_at + 10 + 65 * count
        if is_recovery:  # The accepted hash covers the header and the handover.
            size = int.from_bytes(proof[control_at + 18:control_at + 20], 'big')
            payload = proof[control_at + 20:][:size]
            need(sha256(payload) in self.recoveries, 'the recovery is not accepted')
            named = b'\xc5\x01\x20' + proof[:288] + b'\xc4\x20' + sha256(handover)
            need(payload.partition(b'\xa7recover')[2].startswith(named), 'the recovery names other members')
        else:
            need(header.epoch == number - 1 and header.handover == sha256(handover), 'the block names other members')
            need(phase == decision(self.epochs[-1]), 'the block is not decided')
            self.voters(header, phase, view, struct.iter_unpack('B64s', proof[votes_at + 10:control_at]))
        need(rules <= RULES, 'the rules are unknown')
        self.epochs.append(epoch)

    def add_epochs_file(self, data):
        """Adds the answer of GET /v1/epochs."""
        need(data[:48] == tag('epochs') + self.id, 'the epochs are of another chain')
        at = 48
        while at < len(data):
            size = int.from_bytes(data[at:at + 4], 'big')
            self.add_epoch(data[at + 4:at + 4 + size])
            at += 4 + size

    def need_in_force(self, number, keys, needed):
        for epoch in self.epochs[number + 1:]:
            keys = keys & set(epoch.keys)
            need(len(keys) >= needed(epoch), 'outdated: too few of its keys are in force; renew the proof')

    def receipt(self, file):
        headers = [self.header(unhex(each)) for each in [file['header'], *file['links']]]
        block, tip, certificate = headers[0], headers[-1], file['certificate']
        for parent, child in zip(headers, headers[1:]):
            need((child.parent, child.epoch) == (parent.hash, parent.epoch), 'the headers are no chain')
        epoch, later = self.epochs[block.epoch], self.epochs[block.epoch + 1:]
        end, rests_on = later[0].start if later else tip, self.epochs[:block.epoch + 1]
        is_base = later and later[0].is_recovery and tip == end and certificate.get('phase') == 'prepare'
        signatures = [(each['replica'], unhex(each['signature'])) for each in certificate['signatures']]
        keys = self.voters(tip, PREPARE if is_base else decision(epoch), certificate['view'], signatures)
        need(tip == end or tip.height < end.height, 'the block is not in the history that ended its epoch')
        if tip != end and 'inclusion' in file:  # The next block's leaf names this block, under the root of the end.
            leaf = unhex(file['inclusion']['nextLeaf'])
            height = next((each.height for each in (block, tip) if each.hash == leaf[24:56]), -1)
            need(leaf_root(leaf, height, end.height, file['inclusion']['path']) == end.log_root, 'not included')
        elif tip != end:
            need(not any(each.is_recovery for each in later), 'outdated: a recovery followed; renew the proof')
            self.need_in_force(block.epoch, keys, block_signers)
            rests_on = self.epochs
        transaction = base64.b64decode(file['transaction'], validate=True)
        root = leaf_root(transaction, file['index'], block.count, file['proof'])
        need(root == block.transaction_root, 'the transaction is not in the block')
        return dict(kind='receipt', epoch=block.epoch, height=block.height, time=block.time, index=file['index'],
                    transactionSha256=sha256(transaction).hex(), trust=trust(rests_on))

    def state(self, file):
        """Checks that a quorum has signed the application hash, and that those signatures still count."""
        number, height, time = file['statements'][0]['epoch'], file['height'], file['time']
        epoch = self.epochs[number]
        hashes = b''.join(b'\xc4\x20' + unhex(file[name]) for name in ('blockHash', 'hash'))
        signed = tag('frame') + self.id + b'\x69\x95' + packed(number) + packed(height) + packed(time) + hashes
        need(len(file['hash']) == len(file['blockHash']) == 64, 'a hash has another size')
        pairs = [(unhex(each['key']), unhex(each['signature'])) for each in file['statements']]
        keys = {key for key, signature in pairs if key in epoch.keys and is_signed(key, signed, signature)}
        need(len(keys) >= epoch.quorum, 'no quorum has signed the state')
        need(height >= (epoch.start.height if epoch.start else 0), 'the state is older than its epoch')
        need(all(height < each.revoked_from for each in self.epochs[number + 1:]), 'outdated: revoked; renew the proof')
        self.need_in_force(number, keys, lambda later: later.quorum)
        return dict(epoch=number, height=height, time=time, trust=trust(self.epochs))

    def verify(self, text):
        """Returns what a file proves, or raises NotProved. Check that the result is about what you expect."""
        try:
            file = json.loads(text, object_pairs_hook=fields)
            for proof in file.get('epochs', []):
                self.add_epoch(unhex(proof))
            return self.receipt(file) if 'certificate' in file else {**self.state(file), **answer(self.id, file)}
        except MALFORMED as error:
            raise NotProved(f'malformed: {error!r}') from error

def fields(pairs):
    need(len(dict(pairs)) == len(pairs), 'a field appears twice')
    return dict(pairs)

def decision(epoch):
    return COMMIT if epoch.is_byzantine else DECIDED

def trust(epochs):
    return 'byzantine' if all(epoch.is_byzantine for epoch in epochs) else 'crash-fault'

def block_signers(epoch):
    return epoch.quorum if epoch.is_byzantine else 1

# The state of a ledger is a crit-bit tree. A leaf has the hashes of its key, of its value and of the next key.

def bit_of(path, bit):
    return path[bit // 8] >> (7 - bit % 8) & 1

def need_entry(root, key, value, proof):
    """Checks that the key has this value. None stands for an absent key."""
    path = sha256(json.dumps(key, ensure_ascii=False).encode('utf-8', 'backslashreplace'))
    need(proof[:32] != path if value is None else proof[:64] == path + sha256(value), 'the leaf is another one')
    node = sha256(b'\0', proof[:96])
    for bit, sibling in struct.iter_unpack('B32s', proof[96:]):
        node = sha256(bytes([1, bit]), *((sibling, node) if bit_of(path, bit) else (node, sibling)))
    need(node == root, 'the entry is not in the state')

def subtree(leaves, proof):
    """Returns the hash of the subtree with these leaves, and the rest of the proof."""
    if not leaves:
        return proof[:32], proof[32:]
    if proof[0] == 0:
        need(len(leaves) == 1, 'several leaves are in one place')
        return sha256(b'\0', leaves[0]), proof[1:]
    need(proof[0] == 1, 'a node has an unknown tag')
    left, rest = subtree([leaf for leaf in leaves if not bit_of(leaf, proof[1])], proof[2:])
    right, rest = subtree([leaf for leaf in leaves if bit_of(leaf, proof[1])], rest)
    return sha256(proof[:2], left, right), rest

def page(root, bounds, value, proof):
    """The lines are the key before the range, the entries, and the key that follows. Each leaf names the next line."""
    rows = [line.split(b'\t') for line in value.split(b'\n')]
    values = [proof[:32]] + [sha256(text) for _, text in rows[1:-1]]
    paths = [bytes(32) if row[0] == b'null' else sha256(row[0]) for row in rows]
    leaves = [paths[at] + values[at] + paths[at + 1] for at in range(len(values))]
    need(subtree(leaves, proof[32:]) == (root, b''), 'the lines are no neighbours in the state')
    before, *keys = [json.loads(row[0]) for row in rows]
    need(set(bounds) <= {'prefix', 'from', 'to', 'after', 'limit'}, 'the range has an unknown bound')
    prefix, limit = bounds.get('prefix', ''), bounds.get('limit', 100)
    start = max(prefix, bounds.get('from', ''), bounds['after'] + '\0' if 'after' in bounds else '')
    need((before == ['first'] or before < start) and (keys[0] is None or keys[0] >= start), 'it begins elsewhere')
    inside = [key is not None and key.startswith(prefix) and key < bounds.get('to', key + '\0') for key in keys]
    entries = [[json.loads(key), json.loads(text)] for key, text in rows[1:-1]]
    need(all(inside[:-1]) and (entries or not inside[-1]) and len(entries) <= limit, 'the page is of another range')
    return dict(kind='list', range=bounds, entries=entries, next=entries[-1][0] if inside[-1] else None)

def outcomes(root, value, proof):
    """Outcomes are leaves of a log, and one entry of the state has that log's size and frontier."""
    first, count, size = struct.unpack_from('>QBI', proof)
    siblings, rest = [proof[13 + 32 * at:45 + 32 * at] for at in range(count)], proof[13 + 32 * count:]
    need_entry(root, ['outcomes'], rest[:size], rest[size:])
    total, *frontier = json.loads(rest[:size])
    log_root = unhex(frontier.pop())
    while frontier:
        log_root = sha256(b'\1', unhex(frontier.pop()), log_root)
    lines, left = value.split(b'\n'), bin(first).count('1')
    need(range_root(lines, first, total, siblings[:left], siblings[left:]) == log_root, 'an outcome is not in the log')
    return [json.loads(line) for line in lines]

def fate(chain_id, root, time, sent, value, proof):
    """The answer is the outcome that has used the transaction's nonce, or else the signer's next nonce."""
    need(is_signed(sent[:32], tag('user') + chain_id + sent[96:], sent[32:96]), 'the transaction is not signed')
    signer, (nonce, expires) = sent[:32].hex(), struct.unpack_from('>QQ', sent, 96)
    facts = dict(kind='fate', transaction=sha256(sent).hex(), signer=signer, nonce=nonce, body=sent[128:].decode())
    if value is None or not value.startswith(b'{'):
        need_entry(root, f'nonce/{signer}', value, proof)
        need(int(value or 0) <= nonce and time > expires, 'the state shows no fate of this transaction')
        return dict(facts, status='never', reason='expired')
    outcome = outcomes(root, value, proof)[0]
    if outcome.get('transaction') == facts['transaction']:
        return {**outcome, **facts, 'status': 'refused' if 'refused' in outcome else 'applied'}
    need((outcome.get('signer'), outcome.get('nonce')) == (signer, nonce), 'the outcome is of another nonce')
    return dict(facts, status='never', reason='nonce-taken')

def answer(chain_id, file):
    """Returns what leads to the signed hash. The file's question only selects the check."""
    root, data, proof = unhex(file['hash']), unhex(file['data']), unhex(file['proof'])
    value = None if file['value'] is None else unhex(file['value'])
    if 'fate' in file:
        facts = fate(chain_id, root, file['time'], unhex(file['fate']['bytes']), value, proof)
    elif file['path'] == 'synod/list':
        facts = page(root, json.loads(data), value, proof)
    elif file['path'] == 'state':
        need_entry(root, data.decode(), value, proof)
        facts = dict(kind='value', key=data.decode(), **({} if value is None else {'value': json.loads(value)}))
    else:
        facts = dict(kind='outcomes', outcomes=outcomes(root, value, proof))
    proved = {name: facts[name] for name in ('outcomes', 'entries', 'next', 'status', 'reason') if name in facts}
    proved = {'fate': dict(proved, bytes=file['fate']['bytes'])} if 'fate' in file else proved
    for name in set(file) - ANSWER_FIELDS:  # People read these fields, so they must not say anything else.
        need(name in proved and file[name] == proved[name], f'the file shows another `{name}` than it proves')
    return facts

if __name__ == '__main__':
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('genesis', type=Path, help='the genesis document, from a source that you trust')
    parser.add_argument('proof', type=Path)
    parser.add_argument('--epochs', type=Path, help='the answer of GET /v1/epochs; without it, retired keys count')
    parser.add_argument('--recovery', type=unhex, action='append', default=[], help='the hash of an accepted recovery')
    options = parser.parse_args()
    try:
        chain = Chain(options.genesis.read_bytes(), options.recovery)
        if options.epochs:
            chain.add_epochs_file(options.epochs.read_bytes())
        print(json.dumps(chain.verify(options.proof.read_bytes())))
    except (NotProved, OSError, *MALFORMED) as error:
        print(f'not proved: {error}', file=sys.stderr)
        sys.exit(3)
