// Planted mistakes in PBFT that do no harm: each reason with the mistakes that it explains.

export const pbft: Readonly<Record<string, readonly string[]>> = {};
