"""Reads the ledger's files and its standard input, as editors and shells save them. inputs.go and Inputs.java agree.

Two copies of a ledger that read one file differently would diverge. So a line is either understood, or stops the
program with its number. No message quotes a line, because the line may hold a token.
"""
import io
import re
import sys
from contextlib import contextmanager

NAME = '[a-z]{1,32}'
PAYMENT = rf'({NAME}) ([a-z0-9-]{{1,64}}) ({NAME}) ([0-9]{{1,9}})'
KEY = '[0-9a-fA-F]{64}'
BLANKS = ' \t\n\xa0\ufeff'  # A byte order mark counts, because `cat` leaves one at the start of each file.


class BadInput(Exception):
    """A file, a URL or a variable is wrong, so a restart cannot help."""


@contextmanager
def exit_on_bad_input():
    try:
        yield
    except (BadInput, FileNotFoundError, FileExistsError, PermissionError) as error:
        print(error, file=sys.stderr)
        sys.exit(2)


def read_lines(stream, name):
    """Yields the number and the trimmed text of each line that is not empty. A byte order mark may name UTF-16."""
    encoding = 'utf-16' if stream.peek(2)[:2] in (b'\xff\xfe', b'\xfe\xff') else 'utf-8'
    with io.TextIOWrapper(stream, encoding, errors='replace') as lines:
        for number, line in enumerate(lines, 1):
            if '\0' in line or '\ufffd' in line:
                raise BadInput(f'{name}, line {number}: not text; save it as UTF-8')
            if text := line.strip(BLANKS):
                yield number, text


def read_text(path):
    return '\n'.join(line for _, line in read_lines(open(path, 'rb'), path))


def with_single_spaces(line):
    return re.sub(f'[{BLANKS}]+', ' ', line)


def read_table(path, pattern, form):
    """Returns the pattern's groups for each line that is not a comment. `form` describes a line for people."""
    rows = []
    for number, line in read_lines(open(path, 'rb'), path):
        if line.startswith('#'):
            continue
        if not (match := re.fullmatch(pattern, with_single_spaces(line))):
            raise BadInput(f'{path}, line {number}: write {form}')
        rows.append(match.groups())
    return rows


def read_accounts():
    """Returns the name, the key and the first balance of each account."""
    form = 'a name in small letters, a key in hex, and a balance in digits'
    rows = read_table('accounts.txt', f'({NAME}) ({KEY}) ([0-9]{{1,15}})', form)
    if not rows or len({name for name, _, _ in rows}) < len(rows):
        raise BadInput('accounts.txt: write each account once')
    return [(name, key.lower(), int(balance)) for name, key, balance in rows]


def read_transactions():
    """Yields the lines of standard input. A signed line gets the only spelling that the ledger applies."""
    for _, line in read_lines(sys.stdin.buffer, 'standard input'):
        signed = re.fullmatch('(.+ )([0-9a-fA-F]{128})', with_single_spaces(line))
        yield signed[1] + signed[2].lower() if signed else line
