// The codes that a node shares with its application.

/** The answer to a query for data that is being healed. The node tells the user to try again. */
export const NOT_NOW = { refused: 'synod/not-now' } as const;

/** A node asks this query once a second. Any answer will do, also a refusal or an exception. */
export const TRIAL_PATH = 'synod/trial';
