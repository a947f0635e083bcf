// The options of `synod demo`, after parsing.

import type { Protocol } from '../../../protocol/base/modes.ts';

export interface DemoOptions {
  readonly protocol: Protocol;
  readonly replicas: number;
  readonly input?: string;
  readonly dir?: string;
  readonly once?: true;
  readonly keep?: true;
  readonly json?: true;
  readonly bundle: number;
  readonly pace: number;
}
