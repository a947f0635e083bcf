// Planted mistakes in the vote guard, the ledger and what all cores share that do no harm: each reason with the mistakes that it explains.

export const guard: Readonly<Record<string, readonly string[]>> = {};
