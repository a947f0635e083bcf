// A private certificate authority for tests, made with the program `openssl`.

import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TlsFiles } from '../../daemon/http/certificate.ts';

const NEW_KEY = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes';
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

export class PrivateCa {
  /** The path of the authority's certificate, and its text. */
  readonly file: string;
  readonly pem: string;
  readonly #folder: string;

  constructor(folder: string) {
    this.#folder = folder;
    writeFileSync(join(folder, 'ca.cnf'), CONFIG);
    writeFileSync(join(folder, 'ca.index'), '');
    this.#run(`req -x509 ${NEW_KEY} -subj /CN=test-ca -keyout ca.key -out ca.crt`);
    this.file = join(folder, 'ca.crt');
    this.pem = readFileSync(this.file, 'utf8');
  }

  /** Writes `NAME.crt` and `NAME.key` for a server. The days count from now. */
  issue(name: string, { hosts = 'DNS:localhost,IP:127.0.0.1', fromDay = -1, toDay = 30 } = {}): TlsFiles {
    const dates = `-startdate ${dateIn(fromDay)} -enddate ${dateIn(toDay)}`;
    this.#run(`req ${NEW_KEY} -subj /CN=${name} -addext subjectAltName=${hosts} -keyout ${name}.key -out ca.csr`);
    this.#run(
      `ca -batch -notext -create_serial -config ca.cnf -cert ca.crt -keyfile ca.key ${dates} -in ca.csr -out ${name}.crt`,
    );
    return { certFile: join(this.#folder, `${name}.crt`), keyFile: join(this.#folder, `${name}.key`) };
  }

  #run(command: string): void {
    execFileSync('openssl', command.split(' '), { cwd: this.#folder, stdio: 'pipe' });
  }
}
