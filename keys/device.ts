// Asks a device for one Ed25519 signature: an SSH agent, or any other device through a program of the user's choice.
//
// Only the command line names that program. A key file must not, because files travel between the parties.
// There is no time limit, because a device may wait for a PIN or a touch.

import { spawnSync } from 'node:child_process';
import { connect } from 'node:net';
import type { Bytes } from '../crypto/bytes.ts';
import { KeyError } from './errors.ts';

export interface Device {
  readonly publicKey: Bytes;
  /** `ssh-agent`, or a program that reads the message, and prints the signature: raw, in hex or in base64. */
  readonly program: string;
}

/** The numbers of two messages, from draft-ietf-sshm-ssh-agent, "Private key operations". */
const AGENT = { signRequest: 13, signResponse: 14 };
const SIGNATURE_BYTES = 64;
const ANSWER_BYTES_MAX = 1_024;

/** Returns the device's answer, which the caller must verify. @throws KeyError key-device */
export async function signInDevice({ publicKey, program }: Device, message: Bytes): Promise<Bytes> {
  try {
    return program === 'ssh-agent' ? await signWithSshAgent(publicKey, message) : signWithProgram(program, message);
  } catch (error) {
    throw new KeyError('key-device', { program, problem: error instanceof Error ? error.message : 'it has failed' });
  }
}

function signWithProgram(program: string, input: Bytes): Bytes {
  const { error, status, signal, stdout } = spawnSync(program, {
    input,
    stdio: ['pipe', 'pipe', 'inherit'],
    maxBuffer: ANSWER_BYTES_MAX,
  });
  if (status === null && error !== undefined) throw error;
  if (status !== 0) throw new Error(`it has ended with ${signal ?? `exit code ${status}`}`);

  if (stdout.length === SIGNATURE_BYTES) return stdout;
  const text = `${stdout}`.replace(/\s/g, '');
  return Buffer.from(text, text.length === 2 * SIGNATURE_BYTES ? 'hex' : 'base64');
}

/** RFC 4251, section 5: a length of four bytes, and then the content. */
function sshString(...parts: Bytes[]): Buffer {
  const bytes = Buffer.concat([Buffer.alloc(4), ...parts]);
  bytes.writeUInt32BE(bytes.length - 4);
  return bytes;
}

async function signWithSshAgent(publicKey: Bytes, message: Bytes): Promise<Bytes> {
  const path = process.env.SSH_AUTH_SOCK;
  if (!path) throw new Error('SSH_AUTH_SOCK is not set');

  // The key has the encoding of RFC 8709, section 4.
  const key = sshString(sshString(Buffer.from('ssh-ed25519')), sshString(publicKey));
  const noFlags = Buffer.alloc(4);
  const socket = connect({ path });
  socket.write(sshString(Buffer.of(AGENT.signRequest), key, sshString(message), noFlags));

  let answer = Buffer.alloc(0);
  for await (const chunk of socket) {
    answer = Buffer.concat([answer, chunk]);
    if (answer.length > 4 && answer.length >= Math.min(ANSWER_BYTES_MAX, 4 + answer.readUInt32BE())) break;
  }

  if (answer[4] !== AGENT.signResponse) throw new Error('it lacks this key, or has refused; see `ssh-add -l`');
  return answer.subarray(-SIGNATURE_BYTES);
}
