// Encrypts a secret under a passphrase, for the key files of keys/keystore.ts. scrypt (RFC 7914) derives a key from the
// passphrase, and ChaCha20-Poly1305 (RFC 8439) encrypts. Salt and nonce are random for each envelope. Node only.
//
// The envelope is a JSON object. The caller's context and all fields except the ciphertext are associated data. So an
// envelope with a changed cost, salt, nonce or context does not decrypt. A wrong passphrase and a damaged file look the
// same, and share one code.
//
// The cost comes from the file, and has two bounds: a planted file must neither take all memory nor make guessing
// cheap.

import { createCipheriv, createDecipheriv, randomBytes, scrypt } from 'node:crypto';
import { fromBase64, toBase64 } from './base64.ts';
import { type Bytes, concat } from './bytes.ts';
import { encodeUtf8, isWellFormed } from './utf8.ts';

/** scrypt's parameters: memory is 128 * n * r bytes. */
export interface ScryptCost {
  /** A power of two. */
  readonly n: number;
  readonly r: number;
  readonly p: number;
}

/** 128 MiB and about half a second. */
export const defaultCost: ScryptCost = { n: 2 ** 17, r: 8, p: 1 };

/** A reader accepts from 32 MiB to 1 GiB of memory, and at most 16 times the default's work. */
const memoryBytesMin = 2 ** 25;
const memoryBytesMax = 2 ** 30;
const workBytesMax = 2 ** 31;

export interface Envelope {
  readonly version: 1;
  readonly kdf: { readonly name: 'scrypt' } & ScryptCost;
  readonly cipher: 'chacha20-poly1305';
  /** Base64 of 32 bytes, random per envelope. */
  readonly salt: string;
  /** Base64 of 12 bytes, random per envelope. */
  readonly nonce: string;
  /** Base64 of the encrypted secret and the tag of 16 bytes. */
  readonly ciphertext: string;
}

export type DecryptRefusal = 'decrypt-wrong-passphrase-or-damaged' | 'decrypt-format' | 'decrypt-cost';

const SALT_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const KEY_BYTES = 32;
const secretBytesMax = 64 * 1024;

export interface EncryptOptions {
  /** 1 to 65,536 bytes; not changed, not kept. */
  readonly secret: Bytes;
  /** Not empty. Normalised to Unicode NFKC, so that keyboards which compose accents differently agree. */
  readonly passphrase: string;
  /** The purpose of the secret, such as a key's public half. Opening needs the same text. */
  readonly context: string;
  /** Default: defaultCost. */
  readonly cost?: ScryptCost;
  /** Tests only: accepts a cost below the minimum. Default false. */
  readonly allowWeakCost?: boolean;
}

/** Returns the secret in a new envelope. Throws if an option is out of bounds, which is a bug in the caller. */
export async function encrypt(options: EncryptOptions): Promise<Envelope> {
  const { secret, passphrase, context, cost = defaultCost, allowWeakCost = false } = options;
  if (secret.length === 0 || secret.length > secretBytesMax)
    throw new RangeError('encrypt: secret of 1 to 65,536 bytes');
  if (!isValidPassphrase(passphrase)) throw new Error('encrypt: passphrase empty or not well formed');
  if (!isAllowedCost(cost, allowWeakCost)) throw new RangeError('encrypt: cost');

  const salt = randomBytes(SALT_BYTES);
  const nonce = randomBytes(NONCE_BYTES);
  const header: Header = {
    version: 1,
    kdf: { name: 'scrypt', n: cost.n, r: cost.r, p: cost.p },
    cipher: 'chacha20-poly1305',
    salt: toBase64(salt),
    nonce: toBase64(nonce),
  };

  const key = await deriveKey(passphrase, salt, cost);
  try {
    const cipher = createCipheriv('chacha20-poly1305', key, nonce, { authTagLength: TAG_BYTES });
    cipher.setAAD(associatedData(header, context), { plaintextLength: secret.length });
    const ciphertext = concat(cipher.update(secret), cipher.final(), cipher.getAuthTag());
    return { ...header, ciphertext: toBase64(ciphertext) };
  } finally {
    key.fill(0);
  }
}

export interface DecryptOptions {
  readonly passphrase: string;
  readonly context: string;
  /** Tests only. Default false. */
  readonly allowWeakCost?: boolean;
}

/**
 * Decrypts an envelope, and returns the secret or a refusal. The caller should fill the secret with zeros after use.
 * @param envelope parsed JSON of unknown origin
 */
export async function decryptEnvelope(
  envelope: unknown,
  { passphrase, context, allowWeakCost = false }: DecryptOptions,
): Promise<{ readonly secret: Bytes } | { readonly refused: DecryptRefusal }> {
  const parsed = parseEnvelope(envelope);
  if (parsed === undefined) return { refused: 'decrypt-format' };
  const { header, salt, nonce, encrypted } = parsed;
  if (!isAllowedCost(header.kdf, allowWeakCost)) return { refused: 'decrypt-cost' };
  if (!isValidPassphrase(passphrase)) return { refused: 'decrypt-wrong-passphrase-or-damaged' };

  const key = await deriveKey(passphrase, salt, header.kdf);
  try {
    const decipher = createDecipheriv('chacha20-poly1305', key, nonce, { authTagLength: TAG_BYTES });
    const plaintextLength = encrypted.length - TAG_BYTES;
    decipher.setAAD(associatedData(header, context), { plaintextLength });
    decipher.setAuthTag(encrypted.subarray(plaintextLength));
    const secret = decipher.update(encrypted.subarray(0, plaintextLength));

    try {
      decipher.final();
    } catch {
      secret.fill(0);
      return { refused: 'decrypt-wrong-passphrase-or-damaged' };
    }
    return { secret };
  } finally {
    key.fill(0);
  }
}

type Header = Omit<Envelope, 'ciphertext'>;

/**
 * Returns the bytes that are authenticated but not encrypted. They come from the parsed values in a fixed order, so the
 * order of keys and the blanks in the file do not matter.
 */
function associatedData({ version, kdf, cipher, salt, nonce }: Header, context: string): Bytes {
  return encodeUtf8(
    JSON.stringify(['synod-seal', version, kdf.name, kdf.n, kdf.r, kdf.p, cipher, salt, nonce, context]),
  );
}

interface Parsed {
  readonly header: Header;
  readonly salt: Bytes;
  readonly nonce: Bytes;
  readonly encrypted: Bytes;
}

function parseEnvelope(envelope: unknown): Parsed | undefined {
  const fields = readExactFields(envelope, ['version', 'kdf', 'cipher', 'salt', 'nonce', 'ciphertext']);
  const kdf = readExactFields(fields?.kdf, ['name', 'n', 'r', 'p']);
  if (fields === undefined || kdf === undefined) return undefined;
  if (fields.version !== 1 || fields.cipher !== 'chacha20-poly1305' || kdf.name !== 'scrypt') return undefined;

  const { n, r, p } = kdf;
  if (typeof n !== 'number' || typeof r !== 'number' || typeof p !== 'number') return undefined;
  const salt = decodeBase64Field(fields.salt, SALT_BYTES, SALT_BYTES);
  const nonce = decodeBase64Field(fields.nonce, NONCE_BYTES, NONCE_BYTES);
  const encrypted = decodeBase64Field(fields.ciphertext, 1 + TAG_BYTES, secretBytesMax + TAG_BYTES);
  if (salt === undefined || nonce === undefined || encrypted === undefined) return undefined;

  const header: Header = {
    version: 1,
    kdf: { name: 'scrypt', n, r, p },
    cipher: 'chacha20-poly1305',
    salt: toBase64(salt),
    nonce: toBase64(nonce),
  };
  return { header, salt, nonce, encrypted };
}

/** Returns the object's own fields if it has exactly these. */
function readExactFields(value: unknown, names: readonly string[]): Record<string, unknown> | undefined {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return undefined;
  const fields = new Map(Object.entries(value));
  if (fields.size !== names.length || !names.every((name) => fields.has(name))) return undefined;
  return Object.fromEntries(fields);
}

function decodeBase64Field(value: unknown, lengthMin: number, lengthMax: number): Bytes | undefined {
  if (typeof value !== 'string' || value.length > Math.ceil(lengthMax / 3) * 4) return undefined;
  const bytes = fromBase64(value);
  return bytes !== undefined && bytes.length >= lengthMin && bytes.length <= lengthMax ? bytes : undefined;
}

function isAllowedCost({ n, r, p }: ScryptCost, allowWeak: boolean): boolean {
  if (!Number.isSafeInteger(n) || !Number.isSafeInteger(r) || !Number.isSafeInteger(p)) return false;
  if (n < 2 || r < 1 || p < 1 || !Number.isInteger(Math.log2(n))) return false;
  // RFC 7914 section 2: n must be below 2^(16 r). Otherwise OpenSSL throws.
  if (Math.log2(n) >= 16 * r) return false;
  const memory = 128 * n * r;
  return (allowWeak || memory >= memoryBytesMin) && memory <= memoryBytesMax && memory * p <= workBytesMax;
}

function isValidPassphrase(passphrase: string): boolean {
  return passphrase.length > 0 && isWellFormed(passphrase);
}

function deriveKey(passphrase: string, salt: Bytes, { n, r, p }: ScryptCost): Promise<Buffer> {
  const password = encodeUtf8(passphrase.normalize('NFKC'));
  // Node's default limit of 32 MiB is below our least cost.
  const maxmem = 128 * r * (n + p + 2);
  return new Promise((resolve, reject) => {
    scrypt(password, salt, KEY_BYTES, { N: n, r, p, maxmem }, (error, key) => {
      password.fill(0);
      if (error === null) resolve(key);
      else reject(error);
    });
  });
}
