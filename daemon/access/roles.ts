// The roles of the HTTP API, their settings in the config file, and the ports that follow from those settings.
//
// Every route is public or has one role. An operator can open a role, require a token for it, turn it off, or move it
// to another port. For example, metrics can listen on an internal address while `read` and `submit` face the users.
// This file only says which port serves which role; access.ts checks the tokens.

import { z } from 'zod';

export const roles = ['probe', 'metrics', 'read', 'submit'] as const;
export type AccessRole = (typeof roles)[number];

export const roleSettingsSchema = z.partialRecord(
  z.enum(roles),
  z
    .strictObject({
      access: z.enum(['open', 'token', 'off']).optional(),
      host: z.string().min(1).max(255).optional(),
      port: z.int().min(1).max(65_535).optional(),
      tls: z.literal(false).optional(),
    })
    .refine(({ host, port }) => host === undefined || port !== undefined, 'a role with its own host needs a port')
    .refine(({ tls, port }) => tls === undefined || port !== undefined, 'a role without TLS needs a port')
    .meta({ dependencies: { host: ['port'], tls: ['port'] } }),
);
export type RoleSettings = z.output<typeof roleSettingsSchema>;

export interface ListenSettings {
  readonly host: string;
  readonly port: number;
  readonly roles?: RoleSettings | undefined;
}

/** Returns the address at which a role is served. */
export const addressOfRole = (http: ListenSettings, role: AccessRole) => ({
  host: http.roles?.[role]?.host ?? http.host,
  port: http.roles?.[role]?.port ?? http.port,
});

/**
 * True if this address speaks plain HTTP despite `http.tls`. All its roles must say so, and the main port never does.
 */
export function isExemptFromTls(http: ListenSettings, { host, port }: ListenSettings): boolean {
  const isSameAddress = (address: ListenSettings) => address.host === host && address.port === port;
  const served = roles.filter((role) => isSameAddress(addressOfRole(http, role)));
  return !isSameAddress(http) && served.every((role) => http.roles?.[role]?.tls === false);
}

export interface HttpListener {
  readonly host: string;
  readonly port: number;
  readonly serves: Set<AccessRole | 'public'>;
}

/** Returns the addresses to listen on, the main one first. */
export function httpListenersOf(http: ListenSettings): HttpListener[] {
  const listeners: HttpListener[] = [{ host: http.host, port: http.port, serves: new Set(['public']) }];
  for (const role of roles) {
    if (http.roles?.[role]?.access === 'off') continue;

    const { host, port } = addressOfRole(http, role);
    const known = listeners.find((each) => each.host === host && each.port === port);
    const listener: HttpListener = known ?? { host, port, serves: new Set() };
    if (known === undefined) listeners.push(listener);

    listener.serves.add(role);
    // Readers and submitters need the public proofs to verify their answers.
    if (role === 'read' || role === 'submit') listener.serves.add('public');
  }
  return listeners;
}
