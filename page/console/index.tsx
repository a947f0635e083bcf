// The console of a live network.

import { Headline } from '../views/headline.tsx';

export function Console() {
  return <Headline tone="warn" words="no network is connected" action={null} />;
}
