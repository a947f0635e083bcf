// Planted mistakes in Raft and what the crash-fault cores share that do no harm: each reason with the mistakes that it explains.

export const raft: Readonly<Record<string, readonly string[]>> = {};
