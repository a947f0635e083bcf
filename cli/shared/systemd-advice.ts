// Advice for a node that systemd runs (deploy/). There, `synod start` would start a second process with the
// same key, outside the unit and without its passphrase.

import { existsSync, realpathSync } from 'node:fs';

const CONFIG = '/var/lib/synod/config.json';
const UNITS = '/etc/systemd/system';

/** True if this is the config file of the host's unit. */
export const isSystemdNodeConfig = (file: string): boolean =>
  [file, CONFIG, `${UNITS}/synod.service`].every(existsSync) && realpathSync(file) === realpathSync(CONFIG);

/** Returns the command that starts the node of this config file. `plain` is the command for a host without the unit. */
export function suggestStartCommand(file: string, plain: string): string {
  if (!isSystemdNodeConfig(file)) return plain;
  const observe = plain.endsWith(' --observe') ? ' --observe' : '';
  const isEnabled = existsSync(`${UNITS}/multi-user.target.wants/synod.service`);
  if (isEnabled && observe === '') return 'sudo systemctl start synod';
  return `sudo sh /opt/synod/enable.sh${observe}${isEnabled ? '' : ' [APPLICATION]'}`;
}

/** By the code of an action: how the operator of an installed node carries it out. */
export const unitAdvice: Readonly<Record<string, string>> = {
  start: 'sudo systemctl status synod; sudo systemctl restart synod',
  'start-app': 'sudo systemctl status synod-app; sudo systemctl restart synod-app',
  look: 'sudo journalctl -u synod -u synod-app',
  answer: 'sudo journalctl -u synod -u synod-app',
};
