// Describes one change of an epoch in a line, such as "remove member node-3". The commands, the
// console and the explorer all show this text.
//
// Operators read the line before they sign the change. So keys and hashes are written in full, and the switch has no
// default: a new kind of change does not compile without its text.
//
// These lines are a stored format. A change file holds them, and each release refuses a file whose lines differ from
// its own (cli/shared/control-file.ts). So never reword a line.

import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { describeNamedVersion } from '../../protocol/chain/app.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import type { Change } from '../../protocol/verify/verify.ts';

export function describeChange(change: Change): string {
  switch (change.change) {
    case 'add-member': {
      const operator = change.operatorKey === null ? 'no operator' : `operator ${toHex(change.operatorKey)}`;
      return `add member ${change.name}, key ${toHex(change.publicKey)}, ${operator}, ${change.address ?? 'no address'}`;
    }
    case 'remove-member':
      return `remove member ${change.name}`;
    case 'replace-replica-key':
      return `member ${change.name}: new replica key ${toHex(change.publicKey)}`;
    case 'replace-operator-key':
      return `member ${change.name}: ${change.operatorKey === null ? 'no operator' : `new operator key ${toHex(change.operatorKey)}`}`;
    case 'change-address':
      return `member ${change.name}: ${change.address === null ? 'no address' : `address ${change.address}`}`;
    case 'suspend-member':
      return `member ${change.name}: its application may no longer submit; it still votes and reads`;
    case 'resume-member':
      return `member ${change.name}: its application may submit again`;
    case 'set-rules':
      return `rules ${change.rules}${change.behind.length === 0 ? '' : `, leaving behind ${change.behind.join(', ')}`}`;
    case 'set-issuers':
      return change.issuers.length === 0
        ? 'no issuers: anybody may write, and all grants end'
        : `issuers ${change.issuers.map(toHex).join(', ')}: only their clients may write, and all other grants end`;
    case 'set-app': {
      const { name, version, code, settings } = change.app;
      const when = change.from === null ? 'from the next block' : `as a patch, from block ${change.from}`;
      return `application ${name}, ${describeNamedVersion(version)}, ${when}; code ${code}, settings ${settings}`;
    }
    case 'skip-transaction':
      return `${change.isUndo ? 'undo the skip of' : 'skip'} transaction ${change.transaction}, as a patch, from block ${change.from}`;
    case 'set-parameter':
      return `parameter ${change.parameter} = ${change.value}`;
    case 'set-policy':
      return `policy: ${change.policy.signatures === 'quorum' ? 'a quorum' : change.policy.signatures} of the operators`;
    case 'set-protocol':
      return `protocol ${change.protocol}`;
    case 'recover': {
      const height = decodeHeader(change.header)?.height ?? 'none';
      return `recovery: the epoch ends at block ${height}, ${toHex(blockHash(native.sha256, change.header))}`;
    }
  }
}
