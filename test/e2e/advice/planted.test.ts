// Each judge of the automatic operator finds a planted fault: bad advice, which the operator follows on real nodes.
// Suite: wide.

import { renameSync } from 'node:fs';
import t from 'tap';
import * as days from '../../support/advice/cases.ts';
import { entryOf, harmFiles } from '../../support/advice/files.ts';
import { type Fault, judgeLoss } from '../../support/advice/judges.ts';
import type { OperatorOptions } from '../../support/advice/operator.ts';
import { OBSERVER, Site, TOKEN } from '../../support/advice/site.ts';
import { step } from '../../support/step.ts';

t.setTimeout(0);

const member = 'node-2';
const replacing = (old: RegExp, planted: string): OperatorOptions => ({
  distort: (text) => text.replace(old, planted),
});
const remedy = (planted: string) => replacing(/(?<=\]\n {2}).*/, planted);

t.test('[DMG-15] every judge can fail', async (t) => {
  const site = new Site(t);
  await site.open('raft', [member, OBSERVER]);
  const finds = (fault: Fault, each: days.Case, options?: OperatorOptions, message = /./) =>
    t.rejects(days.runCase(site, each, options), { fault, message }, fault);
  const nothingMore = { nodes: [member], harm() {} };

  step(t, 'errors that lead nowhere');
  await finds('raw error', { ...nothingMore, command: () => 'synod verify nothing' }, {}, /\[enoent\]/);
  const signState = site.path(member, 'data/sign-state');
  renameSync(signState, `${signState}-away`);
  await finds('raw error', nothingMore, remedy(''), /guard-missing/);
  await finds('dead end', nothingMore, remedy('Ask somebody.'));
  await finds('circle', nothingMore, remedy('Start the node.'));
  renameSync(`${signState}-away`, signState);

  step(t, 'a node that runs, and gets no advice');
  await site.up([member]);
  const withoutAdvice = { ...replacing(/do: .*/g, ''), patienceMs: 10_000 };
  await finds('dead end', days.damagedWhileRunning(member, ['tokens/']), withoutAdvice, /Waited in vain/);
  await days.runCase(site, { ...nothingMore, harm: () => site.facts.harmed.add(`${member}/data/tokens/${TOKEN}`) });

  step(t, 'a file is overwritten from a backup');
  const damagedKey = { ...nothingMore, harm: () => harmFiles(site, member, [entryOf('replica.key')!], 'damaged') };
  await finds('destroyed only copy', damagedKey, replacing(/, and keep any old file/g, ''), /replica\.key/);

  step(t, 'a restore discards the tokens');
  await site.up([member]);
  await finds('silent loss', days.lostHost(OBSERVER), replacing(/--from-backup shop/, '--none'), /token/);

  step(t, 'an older copy passes for a move');
  const olderCopy = days.copiedFolder(member, { hasRunSince: true });
  await finds('double signature', olderCopy, replacing(/--new-key/, '--moved'));

  step(t, 'a block is gone, and nobody says so, or a backup has it');
  const lostBlock = days.lostBlock('backup')(site);
  await lostBlock.prepare?.(site);
  await lostBlock.harm(site);
  await site.whole();
  await t.rejects(judgeLoss(site, member, []), { fault: 'silent loss', message: /lacks block/ });
  await t.rejects(judgeLoss(site, member, [{ from: 1, to: 9 }]), { fault: 'silent loss', message: /needlessly/ });

  step(t, 'the data is to be emptied');
  const damagedConfig = { ...nothingMore, harm: () => harmFiles(site, member, [entryOf('config.json')!], 'damaged') };
  await finds('destroyed only copy', damagedConfig, remedy('Start again with an empty dataDir.'), /sign-state|segment/);
});
