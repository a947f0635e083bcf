// A ledger for the tests of displays: it stores what it is told, and has a hook and a timer that leave outcomes.

import { type Effect, Ledger, type OrderedBlock } from '../../../apps/ledger/index.ts';
import type { Signed } from '../../../client/index.ts';

// biome-ignore lint/style/noDefaultExport: an application is its module's default export
export default class Echo extends Ledger {
  override init(): void {
    for (let seat = 100; seat <= 200; seat++) this.state.set(`seat/${seat}`, 'free');
  }

  apply({ body }: Signed, { time }: OrderedBlock): Effect {
    if (typeof body.key === 'string') this.state.set(body.key, body.value);
    if (typeof body.lot !== 'string') return { value: body.value };
    this.schedule(body.lot, time + 1);
    this.state.set('opened', body.lot);
  }

  override begin(): Effect {
    const lot = this.state.get('opened');
    this.state.delete('opened');
    if (lot !== undefined) return { events: [{ announced: lot }] };
  }

  override timer(lot: string): Effect {
    return { events: [{ sold: lot }] };
  }
}
