// The messages between a test's process (testing.ts) and the supervisor of its network (testing-supervisor.ts).

export type SupervisorCall =
  | { readonly action: 'start'; readonly options: unknown }
  | { readonly action: 'leader' }
  | { readonly action: 'kill' | 'pause' | 'resume' | 'restart'; readonly member: string };

export interface SupervisorFailure {
  readonly code: string;
  readonly sentence: string;
  readonly remedy: string;
}

export interface SupervisorRequest {
  readonly id: number;
  readonly call: SupervisorCall;
}

export interface SupervisorAnswer {
  readonly id: number;
  readonly result?: unknown;
  readonly failure?: SupervisorFailure;
}
