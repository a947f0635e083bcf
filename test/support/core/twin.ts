// Runs a twin beside each simulated core. The twin is restored from a keyframe at random moments, and gets the inputs
// that the flight recorder would store. If keyframes omit some state, the twin eventually diverges.

import { concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { CheckFailure } from '../../../lab/sim/checks/checks.ts';
import { Random } from '../../../lab/sim/random.ts';
import { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Core, Input } from '../../../protocol/core.ts';
import { restoreCore } from '../../../protocol/cores.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { decodeKeyframe, encodeKeyframe } from '../../../protocol/recording/keyframe.ts';
import { decodeStep, digestOfReady, encodeStep } from '../../../protocol/recording/recording.ts';
import type { WireContext } from '../../../protocol/wire/codec.ts';

/** The coverage of a run with twins. */
export interface TwinTally {
  keyframes: number;
  steps: number;
  largest: number;
  /** Counts by input type and message kind. */
  readonly inputs: Map<string, number>;
  /** The paths of the state fields that differed between keyframes. */
  readonly moved: Set<string>;
  /** The first value seen of each field. */
  readonly first: Map<string, string>;
}

const differs = (what: string): never => {
  throw new CheckFailure('no-invariant-breaks', `a core restored from its keyframe goes another way: ${what}`, null);
};

export const newTally = (): TwinTally => ({
  keyframes: 0,
  steps: 0,
  largest: 0,
  inputs: new Map(),
  moved: new Set(),
  first: new Map(),
});

/** Returns replicas whose twins are rebuilt about every `every` steps. */
export function twinned(tally: TwinTally, { seed, every }: { readonly seed: number; readonly every: number }) {
  const random = new Random(seed);
  return class Twinned extends SimReplica {
    protected override makeCore(recovery: CoreRecovery): Core {
      const core = super.makeCore(recovery);
      const { epoch: document } = this;
      const { genesis, crypto } = this.world;
      // Only a member has a core.
      const options = { genesis, document, self: this.member!, crypto };
      const context = { sha256: native.sha256, parameters: document.parameters };
      const restored = (): Core => {
        const keyframe = core.encodeKeyframe();
        const made = restoreCore(options, keyframe);
        if ('refused' in made) return differs(`${made.refused}: ${made.problem}`);
        if (!equalBytes(made.encodeKeyframe(), keyframe)) differs('its keyframe is another one');
        tally.keyframes += 1;
        tally.largest = Math.max(tally.largest, keyframe.length);
        look(tally, keyframe, context);
        return made;
      };
      let twin = restored();
      const takeOver = core.inheritFrom.bind(core);
      core.inheritFrom = (before) => {
        takeOver(before);
        twin = restored(); // the recorder takes its first keyframe after this call, too
      };
      const step = core.step.bind(core);
      core.step = (inputs, now) => {
        if (random.chance(1 / every)) twin = restored();
        const bytes = concat(...encodeStep({ now, inputs }));
        const ready = step(inputs, now);
        const read = decodeStep(bytes, context);
        if ('refused' in read) return differs(`${read.refused}: ${read.problem}`);
        const again = twin.step(read.inputs, read.now);
        tally.steps += 1;
        for (const input of inputs) count(tally, input);
        if (digestOfReady(ready) !== digestOfReady(again)) differs(`after ${inputs.map(({ type }) => type)}`);
        if (random.chance(1 / every) && !equalBytes(twin.encodeKeyframe(), core.encodeKeyframe()))
          differs('the two know different things');
        // No step follows the end of an epoch, but the recorder still takes a keyframe.
        if (ready.ended !== null) restored();
        return ready;
      };
      return core;
    }
  };
}

const PARTS: ReadonlySet<string> = new Set(
  'chainState checkpoints catchUp view viewChanges mempool suspicion stalls own'.split(' '),
);

/** Records which fields have changed, including nested ones. A field that never changes is untested. */
function look({ moved, first }: TwinTally, keyframe: Uint8Array, context: WireContext): void {
  const decoded = decodeKeyframe(keyframe, context);
  if ('refused' in decoded) return differs(decoded.problem);
  // The casts: an object, as takeKeyframe made it.
  for (const [name, value] of Object.entries(decoded.value as object)) {
    const isPart = PARTS.has(name);
    for (const [path, field] of isPart
      ? Object.entries(value as object).map(([inner, each]) => [`${name}.${inner}`, each] as const)
      : [[name, value] as const]) {
      if (moved.has(path)) continue;
      const text = toHex(native.sha256(encodeKeyframe(field)));
      if (!first.has(path)) first.set(path, text);
      else if (first.get(path) !== text) moved.add(path);
    }
  }
}

function count({ inputs }: TwinTally, input: Input): void {
  const name = 'signed' in input ? `${input.type} ${input.signed.message.kind}` : input.type;
  inputs.set(name, (inputs.get(name) ?? 0) + 1);
}
