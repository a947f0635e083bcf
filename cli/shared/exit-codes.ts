// The exit codes, apart from errors.ts, which loads the errors of the whole program.

/** The exit codes of all commands. docs/reference/errors.md says what each one means. */
export const EXIT = {
  ok: 0,
  failure: 1,
  usage: 2,
  notProved: 3,
  unreachable: 4,
  guilty: 5,
  tooFew: 6,
  never: 7,
  open: 8,
  blocksLost: 9,
  interrupted: 130,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];
