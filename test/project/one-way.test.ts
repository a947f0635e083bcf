// The commands have one reader, one parser for each kind of value, one writer and one printer (cli/program.ts). This
// test finds the calls in cli/ that would get round them.

import t from 'tap';
import { sources } from '../support/sources.ts';

interface Rule {
  readonly title: string;
  readonly pattern: RegExp;
  /** A line that the pattern must find. */
  readonly planted: string;
  /** The files that may match, each with its reason. */
  readonly allowed: Readonly<Record<string, string>>;
}

const rules: readonly Rule[] = [
  {
    title: 'files are read with shared/input-files.ts',
    pattern: /\b(readFile|readFileSync|readSync|createReadStream)\(|node:stream\/consumers/,
    planted: "const text = readFileSync(file, 'utf8');",
    allowed: {
      'cli/shared/input-files.ts': 'it is the reader',
      'cli/outline.ts': 'it reads a file of the build',
      'cli/app/watched.ts': "it runs in the application's process, and has only its own trace",
    },
  },
  {
    title: 'JSON is parsed with parseJsonText',
    pattern: /\bJSON\.parse\(/,
    planted: 'const config = JSON.parse(text);',
    allowed: {
      'cli/outline.ts': 'it parses a file of the build',
      'cli/app/watched.ts': 'it parses its own trace',
      'cli/shared/node-api.ts': "it parses a node's answers",
      'cli/shared/cluster.ts': "it parses a replica's log",
    },
  },
  {
    title: 'values are parsed with shared/values.ts',
    pattern: /\b(Number|parseInt|parseFloat|Date\.parse)\(|\(Number\)/,
    planted: 'const height = Number(text);',
    allowed: { 'cli/shared/values.ts': 'it has the parsers' },
  },
  {
    title: 'files are written with shared/output-files.ts',
    pattern: /(?<!\.)\b((write|append)File(Sync|Atomically)?|replaceTextFile|createWriteStream|openSync|writeSync)\(/,
    planted: 'writeFileSync(options.out, text);',
    allowed: {
      'cli/shared/output-files.ts': 'it is the writer',
      'cli/write-outline.ts': 'it is a step of the build',
      'cli/app/watched.ts': "it runs in the application's process, and has only its own trace",
      'cli/node/doctor/host.ts': 'it times synced writes to a file without a name',
      'cli/node/backup-log.ts': "it streams a live log into a backup's new folder",
      'cli/shared/input-files.ts': 'it opens a file to read it',
      'cli/shared/output.ts': 'it writes to standard output',
      'cli/shared/cluster.ts': "it appends to a replica's log",
    },
  },
  {
    title: '[AUTH-30] a config is written with shared/config-guard.ts',
    // A call that writes, copies or renames and names a config's file, or a call that encodes a config.
    pattern:
      /\b((create|update|write|copy|rename|link|cp|plan)(Key)?(File|Output|ReadableBytes)?(Sync)?)(?<!\.write)\([^;]*?(CONFIG_FILE|config\.json|\bconfig\.file\b(?!\))|\bconfigFile\b)|\b(encode\w*Json|JSON\.stringify)\((\{ \.\.\.)?\(?(config|document)\b(?!\.)/,
    planted: 'await updateFile(join(folder, CONFIG_FILE), text);',
    allowed: {
      'cli/shared/config-guard.ts': 'it is the guard',
      'cli/shared/config-edits.ts': 'it encodes a document to validate it, and writes nothing',
    },
  },
  {
    title: 'text is printed with shared/output.ts',
    pattern: /\b(stdout|stderr|#?stream)\.write\(|\bconsole\.(log|error|warn|info)\(/,
    planted: 'process.stderr.write(text);',
    allowed: {
      'cli/shared/output.ts': 'it is the printer',
      'cli/shared/passphrase.ts': 'a prompt has no end of line',
      'cli/dev/demo/display.ts': 'it moves the cursor; its lines pass through renderLines',
    },
  },
  {
    title: 'JSON is printed with writeJson, and several lines as an array',
    pattern: /\b(writeLine|printNotice|printProgress)\([^;]*?(JSON\.stringify|(?<!split\(')\\n)/,
    planted: 'await writeLine(json ? JSON.stringify(report) : words);',
    allowed: {},
  },
  {
    title: 'a printed command gets its values through commandLine',
    // In a template without the tag: `synod` or a tool of the shell, then only words of a command, then a value.
    // The examples of the help, which begin with `$`, hold no user's value.
    pattern:
      /(?<!commandLine)`(?:[^`\n]|\\`)*?(?<!\$ )\b(synod|chmod|chown|systemctl|curl|kill|rm|mv|cp)( [\w=./-]+)* [\w=./-]*\$\{(?!commandLine|quoteWord)/,
    // biome-ignore lint/suspicious/noTemplateCurlyInString: this string is source code
    planted: 'writeLine(`next: synod start ${directory}`);',
    allowed: {},
  },
];

const commands = sources
  .filter(({ path }) => path.startsWith('cli/'))
  .map(({ path, text }) => ({ path, code: text.replace(/^ *(\/\/|\/?\*).*$/gm, '') }));

for (const { title, pattern, planted, allowed } of rules)
  t.test(title, async (t) => {
    const matching = commands.filter(({ code }) => pattern.test(code));
    const calls = matching
      .filter(({ path }) => !(path in allowed))
      .flatMap(({ path, code }) =>
        [...code.matchAll(new RegExp(pattern, 'g'))].map(
          ({ index }) => `${path}:${code.slice(0, index).split('\n').length}`,
        ),
      );
    t.strictSame(calls, []);
    t.strictSame(
      Object.keys(allowed).filter((path) => !matching.some((file) => file.path === path)),
      [],
      'each exception is needed',
    );
    t.match(planted, pattern, 'a planted call is found');
  });
