// Mutants that no test can detect, or needs to. `npm run test:mutants` prints the names.

import { guard } from './harmless/guard.ts';
import { log } from './harmless/log.ts';
import { paxos } from './harmless/paxos.ts';
import { pbft } from './harmless/pbft.ts';
import { proofs } from './harmless/proofs.ts';
import { raft } from './harmless/raft.ts';

export const harmless: ReadonlySet<string> = new Set(
  [guard, log, proofs, pbft, paxos, raft].flatMap((reasons) => Object.values(reasons).flat()),
);
