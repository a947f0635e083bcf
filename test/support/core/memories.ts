// The memory of a frozen member, as `synod recover freeze` reports it.

import type { NodeMemory } from '../../../protocol/engine/recovery-plan.ts';

/** Returns the memory of a member that is frozen in epoch 0, and whose log has the blocks from 1 to `head`. */
export const memoryOfLog = (member: string, head: number, more: Partial<NodeMemory> = {}): NodeMemory => ({
  member,
  epoch: 0,
  isFrozen: true,
  log: { from: 1, to: head },
  hasApp: false,
  state: null,
  ...more,
});
