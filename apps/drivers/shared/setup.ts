// The settings that both drivers share, and the reading of settings. hosting/contract/driver.ts has the contract.

import { z } from 'zod';

export const commonSettings = {
  /** For a genesis that is too large for the settings. */
  genesisSha256: z
    .string()
    .regex(/^[0-9a-f]{64}$/i)
    .optional(),
  /** A quiet chain gets an empty block this often. */
  idleSeconds: z.int().min(1).max(3_600).default(5),
};

export function parseOrThrow<Value>(schema: z.ZodType<Value>, value: unknown, what: string): Value {
  const { data, error } = schema.safeParse(value);
  if (error === undefined) return data;
  const [issue] = error.issues;
  throw new Error(`${[what, ...(issue?.path ?? [])].join('.')}: ${issue?.message}`);
}

/**
 * [DRV-1] Returns a reader of `block.settings`. The reader throws for wrong settings, which stops the application until
 * a patch. Any other settings in their place could undo an earlier switch, or differ between two releases.
 */
export function settingsReader<Settings>(first: string, read: (text: string) => Settings): (text: string) => Settings {
  let last = { text: first, settings: read(first) };
  return (text) => {
    try {
      if (text !== last.text) last = { text, settings: read(text) };
    } catch (error) {
      throw new Error(
        `the last switch has wrong settings; replace them with \`synod change app switch --patch\`: ${error}`,
      );
    }
    return last.settings;
  };
}

/** Calls a method of JSON-RPC 2.0 over HTTP, and returns its result. */
export async function callRpc<Result>(url: string, method: string, params: object = []): Promise<Result> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
  const response = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
  const { result, error } = (await response.json()) as { result: Result; error?: { message: string; data?: string } };
  if (error !== undefined) throw new Error(`${method}: ${error.message} ${error.data ?? ''}`.trim());
  return result;
}
