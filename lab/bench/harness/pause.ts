// A wait in real time, for the bench's parent process and for its workers.

export const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));
