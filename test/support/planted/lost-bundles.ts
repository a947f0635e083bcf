// Plants a bug in a whole process of `npm run sim`, and in its workers: no bundle of a user reaches a member.
// Load this module with Node's option `--import`.

import { Cluster } from '../../../lab/sim/world/cluster.ts';

Cluster.prototype.submit = () => {};
