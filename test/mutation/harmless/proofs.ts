// Planted mistakes in the verifiers and the epochs that do no harm: each reason with the mistakes that it explains.

export const proofs: Readonly<Record<string, readonly string[]>> = {};
