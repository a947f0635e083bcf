// The things that a node has opened. They are closed in reverse order, after a stop and after a failed start.

export class Resources {
  readonly #closers: (() => unknown)[] = [];

  /** Returns the resource, and closes it later. */
  use<T extends { close(): unknown }>(resource: T): T {
    this.defer(() => resource.close());
    return resource;
  }

  defer(close: () => unknown): void {
    this.#closers.push(close);
  }

  /** Closes each resource once, even if another one fails. Then throws the first error. */
  async close(): Promise<void> {
    const errors: unknown[] = [];
    for (const close of this.#closers.splice(0).reverse()) {
      try {
        await close();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}
