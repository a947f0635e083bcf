// Planted mistakes in the verifiers and the epochs that do no harm: each reason with the mistakes that it explains.

export const proofs: Readonly<Record<string, readonly string[]>> = {
  'Only saves work: if all later epochs name the same application, the search finds no changed block.': [
    'protocol/app/signing.ts firstChangedHeight: documents.slice(epoch + 1).every(({ app, skips }) => !skips && (app == ... | isSameApp(named, app))) => false',
    'protocol/app/signing.ts firstChangedHeight: epoch + 1 => epoch',
    'protocol/app/signing.ts firstChangedHeight: isSameApp(named, app) => false',
  ],
  'The memory of valid signatures only saves work.': [
    'protocol/verify/epoch-chain.ts constructor: this.#seen = seen; => nothing',
  ],
  'If the control transaction is refused, the recovery is null already.': [
    "protocol/verify/epoch-chain.ts decodeRecovery: 'refused' in control => false #2",
  ],
  'Documents and spans grow together, so each check implies the other.': [
    'protocol/verify/epoch-chain.ts signersOf: document === undefined => false',
    'protocol/verify/epoch-chain.ts signersOf: span === undefined => false',
  ],
  'A missing byte is undefined, and so differs from the byte of the tag.': [
    'protocol/epoch/control.ts isControl: transaction.length < controlTag.length => false',
  ],
  'Null counts as height 0, at which nothing has expired and nobody is behind.': [
    'protocol/epoch/successor.ts checkContinuity: height !== null => true',
    'protocol/epoch/successor.ts epochMismatch: height !== null => true',
  ],
  'The line before notes the problem, and the piece is refused whatever kind stands here.': [
    'protocol/verify/evidence.ts readStatement: isStatementKind(kind) => true',
  ],
  'Without a first header there are no links, and so no conflict.': [
    'protocol/verify/evidence.ts verifyAfterEnd: header === undefined => false',
  ],
  'Without a control transaction only the end comes to this line.': [
    'protocol/verify/verify-chain.ts maybeEndEpoch: control === null => false',
  ],
  'Callers take their signers from the same chain of epochs, so entering the same epoch again changes nothing.': [
    'protocol/verify/verify-chain.ts maybeEnterEpochOf: epoch === this.#signers.epoch => false',
  ],
  'The hash of a decoded block is the hash of its header: using it only saves work.': [
    "protocol/verify/verify-chain.ts feed: 'block' in block => false #2",
  ],
  'An absent place is undefined, and becomes null either way.': [
    "protocol/verify/verify-chain.ts feed: 'inclusion' in block => true",
  ],
  'Height and hash are absent only with the epoch. An absent epoch has no end, so nothing is ruled out.': [
    'protocol/verify/verify-chain.ts forkRefusal: epoch === undefined => false',
    'protocol/verify/verify-chain.ts forkRefusal: epoch === undefined || height === undefined || hash === undefined => false',
    'protocol/verify/verify-chain.ts forkRefusal: hash === undefined => false',
    'protocol/verify/verify-chain.ts forkRefusal: height === undefined => false',
  ],
  'A refusal with two more fields is still the same refusal.': [
    'protocol/verify/verify-chain.ts decodeBody: isRefusal(opened) => false',
  ],
  'Copying a payload of exactly 16,384 bytes only saves memory.': [
    'protocol/verify/verify-message.ts decodePeerFrame: frame.payload.length <= ownedPayloadBytesMax => frame.payload.length < ownedPayloadBytesMax',
  ],
  "The key defaults to the member's, so it is undefined only if the member is.": [
    'protocol/verify/verify-message.ts verifyMessage: signerKey === undefined => false',
  ],
};
