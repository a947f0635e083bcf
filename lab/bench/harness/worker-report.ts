// The messages that a worker process (worker.ts) sends to its parent (task.ts): any number of marks, and then one
// result or error.

export type Report =
  | { readonly type: 'mark'; readonly name: string; readonly value?: number }
  | { readonly type: 'done'; readonly value: unknown }
  | { readonly type: 'failed'; readonly error: string };
