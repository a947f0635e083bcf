// `npm run sim -- --record`: writes a flight recording of each simulated replica, so that `synod node replay` can show
// a failing seed step by step.
//
// A subclass of the simulator's replica wraps the core's `step`, and writes the same format as a real node. Each
// replica gets a folder. A replay begins at a keyframe and knows only steps. So a new segment begins whenever the core
// changes in another way: at a restart, and at a new epoch.

import { closeSync, mkdirSync, openSync, writevSync } from 'node:fs';
import { join } from 'node:path';
import { usageError } from '../../../cli/shared/errors.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import {
  type Ending,
  encodeEnd,
  encodeExceptionRecord,
  encodeHead,
  encodeState,
  encodeStepRecord,
} from '../../../daemon/inspect/replay/format.ts';
import { version } from '../../../daemon/process/version.ts';
import { segmentName } from '../../../daemon/replica/segment-files.ts';
import type { Core } from '../../../protocol/core.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { encodeEpoch } from '../../../protocol/epoch/document.ts';
import { digestOfReady, encodeStep } from '../../../protocol/recording/recording.ts';
import { listFolderContent } from '../../../storage/files.ts';
import type { FaultKind } from '../faults/faults.ts';
import { drawPlan } from '../plan.ts';
import type { SimulationOptions } from '../run.ts';
import { type InterruptedWrites, SimReplica } from '../world/replica.ts';
import { settingOf } from '../world/setting.ts';

/** The size limit of a segment, which a replay reads into memory. */
const SEGMENT_BYTES = 64 << 20;

/** The faults that change a core by other means than its inputs. */
const UNREPEATABLE: Partial<Record<FaultKind, string>> = {
  'small-table': 'a small table of sessions',
  sabotage: 'sabotage',
  'lossy-lanes': 'lanes that forget batches',
};

interface Recorded {
  readonly Replica: typeof SimReplica;
  /** Closes the open segments after the run. */
  end(): void;
}

/** Returns the options of a run that a replay can repeat: its core verifies operators' and issuers' real signatures. */
export function withReplayableSignatures(setup: SimulationOptions): SimulationOptions {
  const { operators, issuers } = drawPlan(setup);
  return operators || issuers !== undefined ? { ...setup, realSignatures: true } : setup;
}

/** Returns the fields that the heads of all segments share. @throws CommandError if no replay could repeat the run */
function headOf(setup: SimulationOptions) {
  const { n, parameters, realSignatures, operators, issuers, rules, faults } = drawPlan(setup);
  const number = faults.findIndex(({ kind }, at) => kind in UNREPEATABLE && setup.only?.includes(at) !== false);
  if (number >= 0)
    throw usageError(
      `--record: fault ${number} of this seed is ${UNREPEATABLE[faults[number]!.kind]}, which \`synod node replay\` cannot repeat`,
      'Name the other faults with --faults, or use --trace.',
    );
  const { protocol = 'pbft' } = setup;
  const { genesis, document } = settingOf(n, parameters, { realSignatures, operators, protocol, issuers, rules });
  return { chainId: genesis.chainId, genesis: document, software: version(), gap: 'none', missed: 0 } as const;
}

/** Returns recording replicas for this run. @throws CommandError if the directory is not empty, or a system error */
export function recordTo(directory: string, setup: SimulationOptions): Recorded {
  mkdirSync(directory, { recursive: true });
  if (listFolderContent(directory).length > 0)
    throw usageError(`--record: ${directory} is not empty`, 'Give a new folder.');
  const about = headOf(setup);
  const running = new Map<SimReplica, { readonly core: Core; fd: number; bytes: number; steps: number }>();
  const numbers = new Map<SimReplica, number>();

  const begin = (replica: SimReplica, core: Core, keyframe: Bytes) => {
    const member = `node-${replica.id}`;
    const number = (numbers.get(replica) ?? 0) + 1;
    numbers.set(replica, number);
    mkdirSync(join(directory, member), { recursive: true, mode: 0o700 });
    const fd = openSync(join(directory, member, segmentName(number)), 'ax', 0o600);
    running.set(replica, { core, fd, bytes: 0, steps: 0 });
    const head = {
      ...about,
      number,
      replica: replica.member!, // it has a core
      member,
      startedAt: replica.clock.now(),
      epoch: replica.epoch.epoch === 0 ? null : encodeEpoch(replica.epoch),
    };
    write(replica, [encodeHead(head), ...encodeState(keyframe)], 0);
  };
  const write = (replica: SimReplica, parts: readonly Bytes[], steps: number) => {
    const segment = running.get(replica)!; // the replica is running
    segment.bytes += writevSync(segment.fd, parts);
    segment.steps += steps;
  };
  const end = (replica: SimReplica, why: Ending) => {
    const { core, fd, steps } = running.get(replica)!; // likewise
    const keyframe = core.encodeKeyframe();
    write(replica, encodeEnd({ why, steps, state: native.sha256(keyframe) }), 0);
    closeSync(fd);
    running.delete(replica);
    return keyframe;
  };

  class Replica extends SimReplica {
    protected override makeCore(recovery: CoreRecovery): Core {
      // Its epoch has ended, and it goes on in the next.
      if (running.has(this)) end(this, 'stopped');
      const core = super.makeCore(recovery);
      const run = core.step.bind(core);
      begin(this, core, core.encodeKeyframe());
      const takeOver = core.inheritFrom.bind(core);
      // A replay has only steps, so a segment must begin after this change of the state.
      core.inheritFrom = (before) => {
        end(this, 'stopped');
        takeOver(before);
        begin(this, core, core.encodeKeyframe());
      };
      core.step = (inputs, now) => {
        if (running.get(this)!.bytes > SEGMENT_BYTES) begin(this, core, end(this, 'full'));
        const step = encodeStep({ now, inputs });
        try {
          const ready = run(inputs, now);
          write(this, encodeStepRecord(digestOfReady(ready), step), 1);
          return ready;
        } catch (error) {
          write(this, encodeExceptionRecord(error, step), 0);
          throw error;
        }
      };
      return core;
    }

    override crash(interrupted: InterruptedWrites): boolean {
      if (running.has(this)) end(this, 'stopped');
      return super.crash(interrupted);
    }
  }
  const endAll = () => {
    for (const replica of [...running.keys()]) end(replica, 'stopped');
  };
  return { Replica, end: endAll };
}
