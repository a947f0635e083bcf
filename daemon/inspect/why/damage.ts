// The parts of a node that can be damaged, and who repairs each of them. daemon/shared/damage-record.ts records the
// damage, and `synod why`, the console, `synod node repair` and `synod backup` describe it with the words of this file.

import { z } from 'zod';

/** [DMG-15] The remedy for an operator's file. The file may be newer than the backup, so nothing overwrites it. */
export const FROM_BACKUP = 'copy it from the newest backup, and keep any old file under another name';

const ASK_REPAIR = 'stop the node, and run `synod node repair`';

/** The most urgent part comes first. `remedy` is null if the node repairs the part by itself. */
export const damageParts = {
  fork: {
    noun: 'the history',
    remedy: `keep the log for \`synod audit forks\`, since two histories are signed; ${ASK_REPAIR}`,
  },
  rollback: { noun: 'the record of votes', remedy: `stop any second process with this key; ${ASK_REPAIR}` },
  'sign-state': { noun: 'the sign-state', remedy: ASK_REPAIR },
  promises: {
    noun: 'the undecided part of the log',
    remedy: `if this lasts while the other members decide blocks, ${ASK_REPAIR}`,
  },
  'signed-states': {
    noun: 'the record of signed states',
    remedy: `${ASK_REPAIR}; if the record then stays incomplete, start the applications of the other members`,
  },
  setup: {
    noun: "an operator's file",
    remedy: `if it is a token, run \`synod node token revoke TOKEN\`; if it is another file, ${FROM_BACKUP}`,
  },
  tokens: {
    noun: 'the set of tokens',
    remedy:
      'if another node has the tokens, run `synod node token import` with its new export; if `synod node token list` ' +
      'shows unconfirmed tokens, run `synod node token import --from-backup TOKEN`; if neither is so, run ' +
      '`synod node token import --none` (docs/manual/tokens.md)',
  },
  log: { noun: 'the log', remedy: null },
  epochs: { noun: 'the file of epoch proofs', remedy: null },
  state: { noun: "the application's state", remedy: null },
  outcomes: { noun: 'the log of outcomes', remedy: null },
} as const;

export type DamagePart = keyof typeof damageParts;

// Cast: Object.keys forgets that the keys are the literal names.
export const damagePartNames = Object.keys(damageParts) as DamagePart[];

export const DAMAGE_TEXT_MAX = 200;

export const damageSchema = z.object({
  part: z.enum(damagePartNames),
  what: z
    .string()
    .max(DAMAGE_TEXT_MAX)
    .regex(/^[ -~]*$/)
    .describe('The affected data.'),
  at: z.int().min(0).describe('When the damage was found, or when it was healed, in ms since 1970.'),
  isHealed: z.boolean(),
});

/** One part of a node that is damaged, or was. */
export type Damage = z.output<typeof damageSchema>;

/** The record of damage does not hold this, because the token store has its own mark. */
export const LOST_TOKENS: Damage = { part: 'tokens', what: 'not imported on this host yet', at: 0, isHealed: false };

/** Returns a sentence such as "the log of node-1 is damaged (body 7: checksum)". */
export const describeDamage = ({ part, what, isHealed }: Omit<Damage, 'at'>, node: string): string =>
  `${damageParts[part].noun} of ${node} ${isHealed ? `was damaged (${what}), and has been repaired` : `is damaged (${what})`}`;

const SELF_REPAIR =
  'check the disk; if the node may not write its files, correct their owner, mode or mount; a running node repairs this by itself, if any node has an intact copy';
/** [DMG-13] The log may be the only copy of its other blocks, so no advice sets it aside. */
const LOG_REPAIR = `${SELF_REPAIR}; if none has, keep this log, ${ASK_REPAIR} (docs/manual/recover.md#lost-blocks)`;

export const remedyFor = (part: DamagePart): string =>
  damageParts[part].remedy ?? (part === 'log' ? LOG_REPAIR : SELF_REPAIR);

/** [DMG-7] The reason why the report of a member that only observes is of no further use. */
export const WITHOUT_PROMISES = 'without-promises';
/** [DMG-11] The same for a member that observes until its new log has a state, or enough blocks. */
export const REPAIRING_LOG = 'repairing-log';
