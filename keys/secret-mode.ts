// [KEY-3] The one rule for the mode of a file that holds a secret, such as a key or a token.

import type { Stats } from 'node:fs';

/**
 *   private  Only the owner has access.
 *   mounted  Containers get a secret as a file that one group may read and nobody may write.
 *            No umask makes such a mode by accident.
 *   widened  Kubernetes gives the mode 0660 to every file of a volume at each mount, if the pod has an `fsGroup`.
 *            The reader must set the mode 0600 again.
 *   exposed  Other users have access, so the reader must refuse the file.
 */
export type SecretMode = 'private' | 'mounted' | 'widened' | 'exposed';

export function classifySecretMode({ mode, uid, gid }: Stats): SecretMode {
  if ((mode & 0o077) === 0) return 'private';
  if ((mode & 0o777) === 0o440) return 'mounted';

  const isOwnFile = uid === process.geteuid?.() && process.getgroups?.().includes(gid) === true;
  return (mode & 0o777) === 0o660 && isOwnFile ? 'widened' : 'exposed';
}

/** Returns the permissions as `chmod` takes them, such as 0644. */
export const formatMode = ({ mode }: Stats): string => `0${(mode & 0o777).toString(8)}`;
