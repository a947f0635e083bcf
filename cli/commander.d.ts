// Gives commander the types that infer a command's options from their definitions. Nothing of it is loaded at run time.

declare module 'commander' {
  export * from '@commander-js/extra-typings';
}
