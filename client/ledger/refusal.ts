// An application's refusal of a transaction or a query. The server gives it, and the SDK hands it on to the user.
// The type lives here, and not in apps/ledger/, so that the SDK imports nothing of the server's.

export interface Refusal {
  /** A short, stable code, such as `insufficient-funds`. */
  readonly refused: string;
}
