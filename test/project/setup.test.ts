// Runs copies of tools/setup.mjs and tools/run.mjs in an empty project, with stand-ins for npm, the compiler, the
// bundler and tools/vendor.mjs.

import { spawnSync } from 'node:child_process';
import { readFileSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t, { type Test } from 'tap';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { Program } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

const tools = {
  'setup.mjs': readFileSync(projectPath('tools/setup.mjs')),
  'node-versions.mjs': readFileSync(projectPath('tools/node-versions.mjs')),
  'vendor.mjs': 'export function vendorPackages() {}',
};
const { engines, scripts }: { engines: object; scripts: Record<string, string> } = JSON.parse(
  readFileSync(projectPath('package.json'), 'utf8'),
);

t.test('setup installs nothing through a linked node_modules, but builds with it', async (t) => {
  const cwd = testdir(t, {
    tools,
    'tsconfig.json': '{}',
    'package.json': JSON.stringify({ engines }),
    'npm-cli.js': 'console.log("npm ran"); process.exitCode = 1;',
    daemon: { 'web-ui': { 'build.mjs': '' } },
    cli: { 'write-outline.ts': '' },
    dist: { cli: { 'write-outline.js': '' } },
    shared: { typescript: { bin: { tsc: '' } } },
    node_modules: t.fixture('symlink', 'shared'),
  });
  const env = { npm_execpath: join(cwd, 'npm-cli.js') };
  const setup = (...args: string[]) =>
    spawnSync(process.execPath, ['tools/setup.mjs', ...args], { cwd, env, encoding: 'utf8' });
  t.match(setup(), { status: 1, stdout: /^$/, stderr: /symbolic link.*--build-only/ });
  t.has(setup('--build-only'), { status: 0, stdout: '' });
  unlinkSync(join(cwd, 'node_modules'));
  t.match(setup().stdout, 'npm ran');
});

t.test('setup makes the command executable, without the help of npx', async (t) => {
  const cwd = testdir(t, {
    tools,
    'tsconfig.json': '{}',
    'package.json': JSON.stringify({ engines, bin: { synod: 'dist/main' } }),
    daemon: { 'web-ui': { 'build.mjs': '' } },
    cli: { 'write-outline.ts': '' },
    dist: { main: '#!/bin/sh\necho ran', cli: { 'write-outline.js': '' } },
    node_modules: { typescript: { bin: { tsc: '' } } },
  });
  const runCommand = () => spawnSync(join(cwd, 'dist/main'), { encoding: 'utf8' });
  t.has(runCommand().error, { code: 'EACCES' }, 'as the compiler leaves it');

  spawnSync(process.execPath, ['tools/setup.mjs', '--build-only'], { cwd });

  t.has(runCommand(), { status: 0, stdout: 'ran\n' });
});

t.test('`npm run build` in a fresh clone installs first', async (t) => {
  const cwd = testdir(t, {
    tools,
    'tsconfig.json': '{}',
    'package.json': JSON.stringify({ engines }),
    'npm-cli.js': 'console.log("npm", process.argv[2]); process.exitCode = 1;',
  });
  const env = { npm_execpath: join(cwd, 'npm-cli.js') };
  const args = scripts.build!.split(' ').slice(1);
  t.equal(spawnSync(process.execPath, args, { cwd, env, encoding: 'utf8' }).stdout, 'npm ci\n');
});

t.test('the supported versions of Node begin at the minimum of each line', async (t) => {
  const { isSupportedNode } = await import(pathToFileURL(projectPath('tools/node-versions.mjs')).href);
  const supported = ['20.19.0', '20.20.2', '22.6.0', '22.10.0', '24.0.0', '26.1.0', '100.0.0-pre'];
  const refused = ['18.20.8', '20.9.0', '20.18.3', '21.7.3', '22.0.0', '22.5.1'];
  t.strictSame([...supported, ...refused].filter(isSupportedNode), supported);
});

/** Returns a project with the real launcher, and with these texts as its setup and its program. */
const launcherWith = (t: Test, setup: string, program: string): string =>
  testdir(t, {
    tools: { 'run.mjs': readFileSync(projectPath('tools/run.mjs')), 'setup.mjs': setup },
    'package.json': '{ "type": "module" }',
    'program.js': program,
    dist: { daemon: { process: { 'debugger.js': `export const NO_DEBUGGER = '${NO_DEBUGGER}';` } } },
  });

const launch = (cwd: string, ...args: string[]) =>
  spawnSync(process.execPath, ['tools/run.mjs', 'program.js', ...args], { cwd, encoding: 'utf8' });

t.test('[KEY-6] the launcher sets up, and then runs the program without a debugger', async (t) => {
  const program = 'console.log(...process.execArgv, ...process.argv.slice(2)); process.exitCode = 7;';
  t.has(launch(launcherWith(t, 'console.log("set up");', program), 'demo', '--help'), {
    status: 7,
    stdout: `set up\n${NO_DEBUGGER} demo --help\n`,
  });
});

t.test('the launcher runs nothing after a failed setup', async (t) => {
  t.has(launch(launcherWith(t, 'process.exit(1);', 'console.log("ran");')), { status: 1, stdout: '' });
});

t.test('the launcher fails if a signal kills the program', async (t) => {
  t.has(launch(launcherWith(t, '', 'process.kill(process.pid, "SIGKILL");')), { status: 128 + 9 });
});

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
  t.test(`the launcher passes ${signal} on, and waits for the program`, async (t) => {
    const program = `process.on('${signal}', () => process.exit(5)); process.stdin.resume(); console.log('ready');`;
    const launcher = new Program(['program.js'], {
      main: 'tools/run.mjs',
      cwd: launcherWith(t, '', program),
      input: null,
    });
    await launcher.printed('ready');
    t.equal((await launcher.end(signal)).code, 5);
  });

t.test('[KEY-6] every npm script that runs built code uses the launcher', async (t) => {
  const running = Object.values(scripts).filter((command) => command.includes('dist/'));
  t.ok(running.includes(scripts.start!));
  t.strictSame(
    running.filter((command) => !command.startsWith('node tools/run.mjs dist/')),
    [],
  );
});

t.test('a clone runs no install scripts, and relies on no hook that npm skips with them', async (t) => {
  t.match(readFileSync(projectPath('.npmrc'), 'utf8'), /^ignore-scripts=true$/m);
  t.strictSame(
    Object.keys(scripts).filter((name) => /^(pre|post)/.test(name)),
    ['prepare'],
    'only an installation from a git URL needs this hook',
  );
});
