// A private certificate authority for tests, made with the program `openssl`.

import { execFileSync } from 'node:child_process';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TlsFiles } from '../../daemon/http/key-pair.ts';

const newKeyOn = (curve: string) => `-newkey ec -pkeyopt ec_paramgen_curve:${curve} -nodes`;
/** Only `openssl ca` can set a certificate's dates in every version of OpenSSL, and that command needs a config. */
const CONFIG = `[ca]
default_ca = own
[own]
database = ca.index
serial = ca.serial
new_certs_dir = .
default_md = sha256
copy_extensions = copy
unique_subject = no
policy = any
[any]
commonName = supplied
`;

const dateIn = (days: number): string =>
  new Date(Date.now() + days * 86_400_000).toISOString().replace(/[-:T]|\.\d+/g, '');

interface Terms {
  /** The name of the issuing authority. Default: the root. */
  readonly by?: string;
  /** The days count from now. */
  readonly fromDay?: number;
  readonly toDay?: number;
  readonly curve?: string;
}

interface ServerTerms extends Terms {
  readonly hosts?: string;
  readonly chain?: readonly string[];
}

export class PrivateCa {
  /** The path of the authority's certificate, and its text. */
  readonly file: string;
  readonly pem: string;
  readonly #folder: string;

  constructor(folder: string) {
    this.#folder = folder;
    writeFileSync(join(folder, 'ca.cnf'), CONFIG);
    writeFileSync(join(folder, 'ca.index'), '');
    // Python refuses an authority that does not name the use of its key.
    const usage = '-addext keyUsage=critical,keyCertSign';
    this.#run(`req -x509 ${newKeyOn('P-256')} -subj /CN=test-ca ${usage} -keyout ca.key -out ca.crt`);
    this.file = join(folder, 'ca.crt');
    this.pem = readFileSync(this.file, 'utf8');
  }

  /** Writes `NAME.crt` and `NAME.key` for a server. The file also gets the certificates of `chain`. */
  issue(name: string, { hosts = 'DNS:localhost,IP:127.0.0.1', chain = [], ...terms }: ServerTerms = {}): TlsFiles {
    const files = this.#sign(name, `subjectAltName=${hosts}`, terms);
    for (const above of chain) appendFileSync(files.certFile, readFileSync(join(this.#folder, `${above}.crt`)));
    return files;
  }

  /** Makes an intermediate authority, and returns its name. */
  issueAuthority(name: string, terms: Terms = {}): string {
    this.#sign(name, 'basicConstraints=critical,CA:TRUE', terms);
    return name;
  }

  #sign(name: string, extension: string, { by = 'ca', fromDay = -1, toDay = 30, curve = 'P-256' }: Terms): TlsFiles {
    const dates = `-startdate ${dateIn(fromDay)} -enddate ${dateIn(toDay)}`;
    this.#run(`req ${newKeyOn(curve)} -subj /CN=${name} -addext ${extension} -keyout ${name}.key -out ca.csr`);
    this.#run(
      `ca -batch -notext -create_serial -config ca.cnf -cert ${by}.crt -keyfile ${by}.key ${dates} -in ca.csr -out ${name}.crt`,
    );
    return { certFile: join(this.#folder, `${name}.crt`), keyFile: join(this.#folder, `${name}.key`) };
  }

  #run(command: string): void {
    execFileSync('openssl', command.split(' '), { cwd: this.#folder, stdio: 'pipe' });
  }
}
