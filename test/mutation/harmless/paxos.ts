// Planted mistakes in the four kinds of Paxos that do no harm: each reason with the mistakes that it explains.

export const paxos: Readonly<Record<string, readonly string[]>> = {};
