// [EPO-30] Two histories of one epoch are signed, and a node cannot go on before an operator has looked at it.

export class HistoryError extends Error {
  override readonly name = 'HistoryError';
  readonly code: 'history-fork' | 'epoch-fork';
  /** What the operator can do. */
  readonly remedy: string;

  constructor(code: HistoryError['code'], sentence: string, remedy: string) {
    super(sentence);
    this.code = code;
    this.remedy = remedy;
  }
}

/** What this node has kept is not the history that ended the epoch. */
export const forkedHistory = (epoch: number, height: number): HistoryError =>
  new HistoryError(
    'history-fork',
    `the log is of another history than the one that ended epoch ${epoch}: see block ${height}`,
    'Somebody signed both with keys of that epoch. Keep this log for `synod audit` (`synod export --config`), and start again with an empty dataDir.',
  );

/** A node was told two ends of one epoch, and has no reason to believe one of them. */
export const unknownHistory = (epochsFile: string): HistoryError =>
  new HistoryError(
    'epoch-fork',
    'two histories are signed with keys of an epoch that has ended, and nothing here says which one is right',
    `The log names the nodes that tell another history than this one. Put the epochs of a replica that you trust (GET /v1/epochs) at ${epochsFile}, take nodes that tell others out of \`peers\` and \`sources\`, and start again.`,
  );
