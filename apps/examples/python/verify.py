#!/usr/bin/env python3
"""Verifies synod's proofs offline. docs/reference/proofs.md says which kinds.

Only the genesis document and the hashes of accepted recoveries are trusted. Needs PyNaCl, and nothing of synod.
Prints the proved facts as JSON. The exit code is 3 if the file proves nothing."""
import argparse, base64, hashlib, json, re, struct, sys
from collections import namedtuple
from decimal import Decimal
from pathlib import Path
from nacl.bindings import crypto_core_ed25519_is_valid_point
from nacl.exceptions import CryptoError
from nacl.signing import VerifyKey

RULES = 6  # The highest rules that this file knows. Later ones may change what a proof means.
PREPARE, COMMIT, DECIDED = 1, 2, 3
REPLACES = b'\xcf\0\x10'  # In a recovery, this precedes the first 6 bytes of the hash that it replaces.
MALFORMED = ValueError, LookupError, TypeError, AttributeError, ArithmeticError, RecursionError, struct.error
# The fields of each kind. `bytes` stands for hex, and `object` for one that is compared later. `_` means optional.
STATE = dict(height=int, time=int, blockHash=bytes, hash=bytes)
STATEMENT = dict(STATE, epoch=int, epochHash=bytes, epochStart=bytes, key=bytes, signature=bytes)
ANSWER = dict(STATE, path=str, data=bytes, value=object, proof=object, statements=[STATEMENT], epochs=[bytes])
VOTES = dict(epoch=int, view=int, height=int, hash=bytes, _phase='prepare',
             signatures=[dict(replica=int, signature=bytes)])
DECIDED_BY = dict(links=[bytes], certificate=VOTES, _inclusion=dict(nextLeaf=bytes, path=[bytes]))
BUNDLE = dict(digest=bytes, client=bytes, session=int, sequence=int, validUntil=int, _expiresAt=int, signature=bytes,
              _system=[int], transactions=[str])
RECEIPT = dict(DECIDED_BY, kind='receipt', chainId=bytes, header=bytes, index=int, proof=[bytes], transaction=str,
               _trust='crash-fault', _epochs=[bytes], _recoveries=[bytes])
OUTCOMES = dict(ANSWER, kind='outcomes', _outcomes=object)
FORMS = {form['kind']: form for form in [
    RECEIPT, OUTCOMES,
    dict(kind='submission', receipts=[RECEIPT], outcomes=[OUTCOMES]),
    dict(DECIDED_BY, kind='block', header=object, headerBytes=bytes, encoding=str, bundles=[BUNDLE]),
    dict(ANSWER, kind='value', path='state'),
    dict(ANSWER, kind='list', path='synod/list', _entries=object, _next=object),
    dict(ANSWER, kind='fate', path='synod/fate', fate=object),
    dict(ANSWER, kind='state', path='', data='', value=None, proof=None),
]}
Header = namedtuple('Header', 'chainId epoch height parent time proposer transactionRoot logRoot transactionTotal '
                              'memberSetHash bodyHash bundleCount transactionCount payloadBytes handoverHash hash')
# `start` is the last header of the epoch before, or None. Earlier statements count only below `revoked_from`.
Epoch = namedtuple('Epoch', 'keys quorum is_byzantine start revoked_from recovery')

class NotProved(Exception):
    """The file proves nothing."""

def need(condition, reason):
    if not condition:
        raise NotProved(reason)

def unhex(text):
    need(bytes.fromhex(text).hex() == text, 'malformed hex')
    return bytes.fromhex(text)

def unbase64(text):
    need(base64.b64encode(base64.b64decode(text)).decode() == text, 'malformed base64')
    return base64.b64decode(text)

def need_form(value, form):
    """People read a file, so it must have no field that this verifier would overlook."""
    if type(form) is dict:
        present = {name.lstrip('_'): part for name, part in form.items() if name[0] != '_' or name[1:] in value}
        need(value.keys() == present.keys(), 'a field is unknown or missing')
        for name, part in present.items():
            need_form(value[name], part)
    elif type(form) is list:
        need(type(value) is list, 'a field is not a list')
        for each in value:
            need_form(each, form[0])
    elif form is bytes:
        unhex(value)
    elif form is int:
        need(type(value) is int and value >= 0, 'a field is not a count')
    else:
        need(form in (object, type(value), value), 'a field has another value than its kind demands')

def parse(data, limit=sys.float_info.max):
    """Reads JSON as JavaScript does. Refuses a repeated field, and a number that would lose digits."""
    def fields(pairs):
        need(len(dict(pairs)) == len(pairs), 'a field appears twice')
        return dict(pairs)
    def number(text):
        value = float(text)
        need(abs(value) <= limit and Decimal(repr(value)) == Decimal(text), 'a number is inexact')
        return int(value) if value.is_integer() and abs(value) < 2**53 else value
    return json.loads(data.decode(), object_pairs_hook=fields, parse_int=number, parse_float=number,
                      parse_constant=number)

def sorted_json(value):
    """Returns the JSON that JavaScript writes with sorted fields. There, names that are array indices come first."""
    def rank(name):
        index = int(name) if re.fullmatch('0|[1-9][0-9]{0,9}', name) else 2**32
        return min(index, 2**32 - 1), name.encode('utf-16-be', 'surrogatepass')
    if type(value) is dict:
        return '{%s}' % ','.join(f'{sorted_json(name)}:{sorted_json(value[name])}' for name in sorted(value, key=rank))
    if type(value) is list:
        return '[%s]' % ','.join(map(sorted_json, value))
    if type(value) is float:
        return format(Decimal(repr(value)).normalize(), 'f' if 1e-6 <= abs(value) < 1e21 else 'e')
    return json.dumps(value, ensure_ascii=False)

def need_shown(file, **proved):
    """Checks that each of these fields is absent, or repeats what was proved."""
    for name in proved.keys() & file.keys():
        need(sorted_json(file[name]) == sorted_json(proved[name]), f'the file shows another `{name}` than it proves')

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

def packed(value):
    """Returns the shortest MessagePack form of a number, of bytes, or of a list."""
    def head(number, short, first, sizes):
        at = min(at for at, size in enumerate(sizes) if number < 256**size)
        if number < len(short):
            return bytes([short[number]])
        return bytes([first + at]) + number.to_bytes(sizes[at], 'big')
    if type(value) is list:
        return head(len(value), range(0x90, 0xA0), 0xDC, (2, 4)) + b''.join(map(packed, value))
    if type(value) is bytes:
        return head(len(value), (), 0xC4, (1, 2, 4)) + value
    return head(value, range(128), 0xCC, (1, 2, 4, 8))

def range_root(leaves, first, size, left, right):
    """Returns the RFC 6962 root of `size` leaves, given some neighbours and the siblings on both of their sides."""
    level = [sha256(b'\0', leaf) for leaf in leaves]
    need(0 <= first <= size - len(level), 'the position is outside the tree')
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
        self.missing = list(recoveries)  # The accepted recoveries without a proof. Each may have dropped any fact.
        need(document['rules'] <= RULES, 'the rules are unknown')
        keys, is_byzantine = [unhex(each['publicKey']) for each in document['members']], document['protocol'] == 'pbft'
        liars = (len(keys) - 1) // 3 if is_byzantine else 0
        self.epochs = [Epoch(keys, (len(keys) + liars) // 2 + 1, is_byzantine, None, 0, None)]

    def header(self, data):
        need(data[:48] == tag('header') + self.id, 'the header is of another chain')
        return Header(*struct.unpack('>16x32sQQ32sQI32s32sQ32s32sIII32s', data), sha256(data))

    def voters(self, header, phase, view, signatures):
        """Returns the keys that have certified a block. In crash-fault mode, one member states the decision."""
        epoch, indices = self.epochs[header.epoch], [index for index, _ in signatures]
        need(header.height > (epoch.start.height if epoch.start else 0), 'the block is older than its epoch')
        need(indices == sorted(set(indices)) and len(indices) == block_signers(epoch), 'the signers are not a quorum')
        vote = tag('vote') + self.id + struct.pack('>QBQQ', header.epoch, phase, view, header.height) + header.hash
        need(all(is_signed(epoch.keys[index], vote, each) for index, each in signatures), 'a vote is false')
        return {epoch.keys[index] for index in indices}

    def add_epoch(self, proof):
        """Checks an epoch proof, also that of a known epoch. Returns the epoch's number."""
        header, votes_at = self.header(proof[:288]), 332 + 32 * proof[331]
        handover = proof[288:votes_at]
        number, rules, revoked_from, is_recovery, is_byzantine, quorum = struct.unpack('>16xQQQ??Bx', handover[:44])
        need(number <= len(self.epochs), 'an earlier epoch proof is missing')
        phase, view, count = struct.unpack_from('>BQB', proof, votes_at)
        control_at, payload, recovery = votes_at + 10 + 65 * count, b'', None
        if is_recovery:  # The accepted hash covers the header and the handover.
            payload = proof[control_at + 20:][:int.from_bytes(proof[control_at + 18:control_at + 20], 'big')]
            need(sha256(payload) in self.recoveries, 'the recovery is not accepted')
            named, recovery = packed(proof[:288]) + packed(sha256(handover)), sha256(payload).hex()
            need(payload.partition(b'\xa7recover')[2].startswith(named), 'the recovery names other members')
        else:
            need((header.epoch, header.handoverHash) == (number - 1, sha256(handover)), 'the block names other members')
            need(header.transactionRoot == sha256(b'\0', proof[control_at:]), 'the block holds another change')
            need(phase == decision(self.epochs[header.epoch]), 'the block is not decided')
        self.voters(header, phase, view, list(struct.iter_unpack('B64s', proof[votes_at + 10:control_at])))
        need(rules <= RULES, 'the rules are unknown')
        keys = [handover[at:at + 32] for at in range(44, len(handover), 32)]
        epoch = Epoch(keys, quorum, is_byzantine, header, revoked_from, recovery)
        if number == len(self.epochs):
            self.epochs.append(epoch)
        need(epoch == self.epochs[number], 'two histories: the epoch differs from the known one')
        self.missing = [each for each in self.missing if each.hex() != recovery and REPLACES + each[:6] not in payload]
        return number

    def add_epochs(self, file):
        """Adds the epoch proofs of a JSON file, and returns the numbers of those epochs."""
        numbers = [self.add_epoch(unhex(proof)) for proof in file.get('epochs', [])]
        need(all(a + 1 == b for a, b in zip(numbers, numbers[1:])), 'the epoch proofs are out of order')
        return numbers

    def add_epochs_file(self, data):
        """Adds the answer of GET /v1/epochs."""
        need(data[:48] == tag('epochs') + self.id, 'the epochs are of another chain')
        at = 48
        while at < len(data):
            size = int.from_bytes(data[at:at + 4], 'big')
            self.add_epoch(data[at + 4:at + 4 + size])
            at += 4 + size
        need(at == len(data), 'the file ends in the middle of a proof')
        return dict(kind='epochs', epoch=len(self.epochs) - 1, trust=trust(self.epochs))

    def need_in_force(self, number, keys, needed):
        for epoch in self.epochs[number + 1:]:
            keys = keys & set(epoch.keys)
            need(len(keys) >= needed(epoch), 'outdated: too few of its keys are in force; renew the proof')

    def decided(self, data, file):
        """Checks that the header with these bytes is decided. Returns the header, and the facts about its block."""
        headers = [self.header(unhex(each)) for each in [data, *file['links']]]
        block, tip, certificate = headers[0], headers[-1], file['certificate']
        for parent, child in zip(headers, headers[1:]):
            need((child.parent, child.epoch) == (parent.hash, parent.epoch), 'the headers do not form a chain')
        need(len(file['links']) <= 64, 'the certificate is too far away')
        need_shown(certificate, epoch=tip.epoch, height=tip.height, hash=tip.hash.hex())
        epoch, later, is_base = self.epochs[block.epoch], self.epochs[block.epoch + 1:], 'phase' in certificate
        end, rests_on = later[0].start if later else tip, self.epochs[:block.epoch + 1]
        need(not is_base or (later and later[0].recovery and tip == end), 'the block is only prepared')
        signatures = [(each['replica'], unhex(each['signature'])) for each in certificate['signatures']]
        keys = self.voters(tip, PREPARE if is_base else decision(epoch), certificate['view'], signatures)
        need(tip == end or tip.height < end.height, 'the block is not in the history that ended its epoch')
        if 'inclusion' in file:  # The next block's leaf names this block, under the root of the end.
            need(later, "the epoch's end is unknown")
            leaf = unhex(file['inclusion']['nextLeaf'])
            height = next((each.height for each in (block, tip) if each.hash == leaf[24:56]), -1)
            need(leaf_root(leaf, height, end.height, file['inclusion']['path']) == end.logRoot, 'not included')
        elif tip != end:
            need(not any(each.recovery for each in later), 'outdated: a recovery followed; renew the proof')
            self.need_in_force(block.epoch, keys, block_signers)
            rests_on = self.epochs
        return block, dict(epoch=block.epoch, height=block.height, time=block.time, trust=trust(rests_on))

    def receipt(self, file):
        numbers = self.add_epochs(file)
        block, facts = self.decided(file['header'], file)
        last = block.epoch + ('phase' in file['certificate'])
        needed = block.epoch + 1 if 'inclusion' in file else last
        need('epochs' not in file or numbers[-1] == needed, 'the epoch proofs lead to another epoch')
        recoveries = [each.recovery for each in self.epochs[:last + 1] if each.recovery]
        need(file.get('recoveries') == (recoveries or None), 'the file names other recoveries')
        need_shown({'trust': 'byzantine', **file}, chainId=self.id.hex(), trust=trust(self.epochs[:block.epoch + 1]))
        transaction = unbase64(file['transaction'])
        root = leaf_root(transaction, file['index'], block.transactionCount, file['proof'])
        need(root == block.transactionRoot, 'the transaction is not in the block')
        return dict(facts, kind='receipt', index=file['index'], transactionSha256=sha256(transaction).hex())

    def block(self, file):
        block, facts = self.decided(file['headerBytes'], file)
        shown = {name: each.hex() if type(each) is bytes else each for name, each in block._asdict().items()}
        need_shown(file, header=shown)
        decode, body = dict(hex=unhex, base64=unbase64)[file['encoding']], []
        for bundle in file['bundles']:
            fields = [unhex(bundle['client']), bundle['session'], bundle['sequence'], bundle['validUntil'],
                      list(map(decode, bundle['transactions']))]
            digest = sha256(packed(fields + ([bundle['expiresAt']] if 'expiresAt' in bundle else [])))
            need(digest.hex() == bundle['digest'] and len(bundle['signature']) == 128, 'a bundle is another one')
            system = [index for index, each in enumerate(fields[4])
                      if each == tag('noop') or each[:16] in (tag('control'), tag('grant'))]
            need(bundle.get('system') == (system or None), "a bundle marks other transactions as synod's own")
            body += [digest, unhex(bundle['signature'])]
        need(sha256(tag('body'), *body) == block.bodyHash, 'the bundles are not those of the block')
        return dict(facts, kind='block', hash=block.hash.hex(), transactions=block.transactionCount)

    def certified(self, file):
        """Checks that a quorum has signed the application hash, that those signatures still count, and the answer."""
        self.add_epochs(file)
        first, height, time = file['statements'][0], file['height'], file['time']
        number, epoch = first['epoch'], self.epochs[first['epoch']]
        hashes = [unhex(first[name]) for name in ('epochHash', 'epochStart', 'blockHash', 'hash')]
        signed = tag('frame') + self.id + b'\x69' + packed([number, *hashes[:2], height, time, *hashes[2:]])
        for each in file['statements']:
            need_shown(each, **{name: file[name] for name in STATE})
            need_shown(each, epoch=number, epochHash=first['epochHash'], epochStart=first['epochStart'])
            need(is_signed(unhex(each['key']), signed, unhex(each['signature'])), 'a statement is false')
        keys = {unhex(each['key']) for each in file['statements']} & set(epoch.keys)
        need(len(file['statements']) == len(keys) >= epoch.quorum, 'the signers are not a quorum')
        if epoch.start:  # The chain id covers all of epoch 0.
            need(first['epochStart'] == epoch.start.hash.hex(), 'the statements are of another history')
            need(height >= epoch.start.height, 'the state is older than its epoch')
        need(all(height < each.revoked_from for each in self.epochs[number + 1:]), 'outdated: revoked; renew the proof')
        self.need_in_force(number, keys, lambda later: later.quorum)
        return dict(epoch=number, trust=trust(self.epochs), **answer(self.id, file))

    def submission(self, file):
        missing, receipts = self.missing, [self.receipt(each) for each in file['receipts']]
        parts = receipts + [self.certified(each) for each in file['outcomes']]
        ordered = {each['transactionSha256'] for each in receipts}
        need(parts, 'the file holds no proof')
        need(not receipts or all(each['data'] in ordered for each in file['outcomes']), 'an outcome has no receipt')
        return dict(kind='submission', parts=parts) if missing == self.missing else self.submission(file)  # Knows more.

    def verify(self, data):
        """Returns what a file's bytes prove, or raises NotProved. Check that the result is about what you expect."""
        try:
            if data.startswith(tag('epochs')):
                facts = self.add_epochs_file(data)
            else:
                file = parse(data.decode('utf-16' if data[:2] in (b'\xff\xfe', b'\xfe\xff') else 'utf-8-sig').encode())
                need(file.get('kind') in FORMS, 'the file names no kind that this verifier knows')
                need_form(file, FORMS[file['kind']])
                checks = dict(receipt=self.receipt, block=self.block, submission=self.submission)
                facts = checks.get(file['kind'], self.certified)(file)
        except MALFORMED as error:
            raise NotProved(f'malformed: {error!r}') from error
        need(not self.missing, "an accepted recovery may have dropped this; give a recovered node's epochs as --epochs")
        return facts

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
    need(subtree(leaves, proof[32:]) == (root, b''), 'the lines are not neighbours in the state')
    before, *keys = [json.loads(row[0]) for row in rows]
    need_form(bounds, dict(_prefix=str, _from=str, _to=str, _after=str, _limit=int))
    need(len(rows) > 1 and len(rows[0]) == len(rows[-1]) == 1, 'a neighbour of the page shows a value')
    prefix, limit = bounds.get('prefix', ''), bounds.get('limit', 100)
    need(1 <= limit <= 256 and not '\ud800' <= prefix[-1:] <= '\udbff', 'the range is invalid')
    start = max(prefix, bounds.get('from', ''), bounds['after'] + '\0' if 'after' in bounds else '')
    need((before == ['first'] or before < start) and (keys[0] is None or keys[0] >= start), 'it begins elsewhere')
    inside = [key is not None and key.startswith(prefix) and key < bounds.get('to', key + '\0') for key in keys]
    entries = [[parse(key), parse(text)] for key, text in rows[1:-1]]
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
    return [parse(line) for line in lines]

def fate(chain_id, file, root, value, proof):
    """The answer is the outcome that has used the transaction's id, or else the bucket that would hold the id."""
    sent = unhex(file['fate']['bytes'])
    need(is_signed(sent[:32], tag('user') + chain_id + sent[96:], sent[32:96]), 'the transaction is not signed')
    start, expires, length = struct.unpack_from('>QQB', sent, 96)
    pair, body = [sent[:32].hex(), sent[113:113 + length].decode()], sent[113 + length:]
    need(body.startswith(b'{') and 1 <= length <= 128, 'the transaction is malformed')
    need(start <= expires <= min(start + 3_600_000, 2**53 - 1), 'the lifetime is invalid')
    name, body_hash = (sha256(sorted_json(each).encode()).hex() for each in (pair, parse(body, 2**53 - 1)))
    facts = dict(kind='fate', transaction=sha256(sent).hex(), signer=pair[0], id=pair[1], body=body.decode())
    need_shown(file, data=f"{expires} {name[:32]} {facts['transaction']}".encode().hex())
    need(value is not None, 'the answer is empty')
    if not value.startswith(b'{'):
        prefix, since, *records = value[1:-1].decode().split(',')
        need_entry(root, f'synod/id/{prefix}', value, proof)
        need(f'{int(name, 16):0256b}'.startswith(prefix), 'the bucket is that of other ids')
        uses = [[int(each, 36) for each in record.split()[1:3]] for record in records if record[:32] == name[:32]]
        need(not any(time <= expires <= time + kept for time, kept in uses), 'the id is used')
        need(int(since) <= start and file['time'] > expires, 'the state shows no fate of this transaction')
        return dict(facts, status='never', unusedSince=max([int(since)] + [time + 1 for time, _ in uses]))
    outcome = outcomes(root, value, proof)[0]
    need([outcome.get('signer'), outcome.get('id')] == pair, 'the outcome is of another id')
    need(outcome['time'] <= expires <= outcome['keptUntil'], 'the outcome is of another use of the id')
    if outcome['transaction'] == facts['transaction'] or outcome.get('bodyHash', body_hash) == body_hash:
        return {**facts, **outcome, 'status': 'refused' if 'refused' in outcome else 'applied'}
    return dict(facts, status='conflict', first=outcome)

def answer(chain_id, file):
    """Returns what leads to the signed hash. The file's question, and the facts that it shows, must agree with that."""
    if file['kind'] == 'state':
        return dict(kind='state', height=file['height'], hash=file['hash'])
    root, data, proof = unhex(file['hash']), unhex(file['data']), unhex(file['proof'])
    value = None if file['value'] is None else unhex(file['value'])
    if file['kind'] == 'fate':
        facts = fate(chain_id, file, root, value, proof)
        need_shown(file, fate=dict(status=facts['status'], bytes=file['fate']['bytes']))
        return facts
    if file['kind'] == 'outcomes':
        found = outcomes(root, value, proof)
        questions = {'synod/outcomes': str(int.from_bytes(proof[:8], 'big')).encode().hex(),
                     'synod/outcome': len(found) == 1 and found[0].get('transaction')}
        need_shown(file, outcomes=found, data=questions[file['path']])
        return dict(kind='outcomes', outcomes=found)
    if file['kind'] == 'list':
        facts = page(root, parse(data), value, proof)
        need_shown(file, entries=facts['entries'], next=facts['next'])
    else:
        need_entry(root, data.decode(), value, proof)
        facts = dict(kind='value', key=data.decode(), **({} if value is None else {'value': parse(value)}))
    return dict(facts, height=file['height'], time=file['time'])

if __name__ == '__main__':
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('genesis', type=Path, help='the genesis document, from a source that you trust')
    parser.add_argument('proof', type=Path)
    parser.add_argument('--epochs', type=Path, help='the answer of GET /v1/epochs; without it, retired keys count')
    parser.add_argument('--recovery', type=bytes.fromhex, action='append', default=[], help='an accepted hash')
    options = parser.parse_args()
    try:
        chain = Chain(options.genesis.read_bytes(), options.recovery)
        if options.epochs:
            chain.add_epochs_file(options.epochs.read_bytes())
        print(json.dumps(chain.verify(options.proof.read_bytes())))
        if len(chain.epochs) > 1:
            print("warning: no operator's authority for a change was checked; `synod verify` does that", file=sys.stderr)
    except (NotProved, OSError, *MALFORMED) as error:
        print(f'not proved: {error}', file=sys.stderr)
        sys.exit(3)
