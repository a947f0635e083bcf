// The replicas' logs as a table, and the tally of the votes for the first slot. A colour stands for a value, as on the
// stage. An entry is outlined while its replica does not know that it is decided, and filled from then on.

import { frameAt, nameOf, tallyAt } from '../play/moment.ts';
import { shortNameOf } from '../play/payments.ts';
import type { LogCell, Picture } from '../play/picture.ts';
import type { Run } from '../play/play.ts';
import { colourOf } from './stage.tsx';

export function Logs({ replicas, slots, slotWord, forkedAt }: Picture) {
  return (
    <section class={`sheet chains of-${slots.length}`} aria-label="Logs">
      <table>
        <thead>
          <tr>
            <th scope="col">Log</th>
            {slots.map((slot) => (
              <th key={slot} scope="col" class={slot === forkedAt ? 'forked' : ''}>
                {slot === forkedAt ? `${slot}: fork!` : `${slotWord} ${slot}`}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {replicas.map(({ log, isDown }, id) => (
            <tr key={id}>
              <th scope="row" class={isDown ? 'down' : ''}>
                {nameOf(id)}
              </th>
              {typeof log === 'string' ? (
                <td colSpan={slots.length} class="soft small">
                  {log}
                </td>
              ) : (
                log.map((cell, index) => (
                  <td key={slots[index]} class={slots[index] === forkedAt ? 'forked' : ''}>
                    {cell ? <Entry {...cell} /> : <span class="entry" />}
                  </td>
                ))
              )}
            </tr>
          ))}
        </tbody>
      </table>
      <p class="soft small">Filled: the server knows that the entry is final. Outlined: it does not.</p>
    </section>
  );
}

function Entry({ value, round, isDecided }: LogCell) {
  return (
    <span class={isDecided ? 'entry decided' : 'entry open'} style={{ '--c': colourOf(value) }}>
      <b>{shortNameOf(value)}</b> {round}
      <span class="unseen">{isDecided ? ', final' : ', not final'}</span>
    </span>
  );
}

/** Draws the votes that each value of the first slot has, and the empty places of those that it needs. */
export function Tally({ run, at }: { run: Run; at: number }) {
  const { need, votes } = tallyAt(run, at);
  const { stolen } = frameAt(run, at);
  const lookOfVoter = (id: number) => (stolen.includes(id) ? 'stolen' : '');
  return (
    <ul class="tally" aria-label="Votes">
      {[...votes].map(([name, voters]) => (
        <li key={name} style={{ '--c': colourOf(name) }}>
          <b>{name}</b>
          {Array.from({ length: Math.max(need, voters.length) }, (_, position) => voters[position]).map(
            (id, position) => (
              <span key={position} class={id === undefined ? 'open' : lookOfVoter(id)}>
                {id}
              </span>
            ),
          )}
          {voters.length >= need ? 'enough' : `${need - voters.length} missing`}
        </li>
      ))}
    </ul>
  );
}
