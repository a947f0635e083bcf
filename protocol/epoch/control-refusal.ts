// The reasons why a well-formed control transaction may not end an epoch. successor.ts and lone-changes.ts return them.
//
// These refusals depend on the epoch or the height, so they do not prove that the sender is faulty. A `ControlFlaw`
// (control.ts) does, because it makes the transaction invalid in every epoch.

/** Stable codes, explained in docs/reference/wire.md. */
export type ControlCode =
  | 'control-chain'
  | 'control-epoch'
  | 'control-expired'
  | 'control-signer-unknown'
  | 'control-unauthorised'
  | 'control-too-soon'
  | 'control-name-unknown'
  | 'control-name-taken'
  | 'control-key-taken'
  | 'control-member-count'
  | 'control-parameter'
  | 'control-policy'
  | 'control-protocol-unknown'
  | 'control-rules'
  | 'control-rules-unconfirmed'
  | 'control-nothing'
  | 'control-too-many-leave'
  | 'control-join-missing'
  | 'control-join-unneeded'
  | 'control-join-far'
  | 'control-recovery';

/** The reason why a control transaction may not end an epoch. */
export interface ControlRefusal {
  readonly refused: ControlCode;
  /** The refused field, such as `changes.2.name`. */
  readonly field: string;
  /** A human-readable detail, such as the two compared numbers or a parameter's rule. */
  readonly problem: string;
}
