// Lets an application import `synod` on a host that has only the release folder, and no `node_modules`.
// child.ts registers this file as a hook of Node's module resolution. The hook acts only after the usual resolution
// has failed, so an application's own copy of the package comes first.

import { type ResolveHook, register } from 'node:module';

export const registerSynodImportHook = (): void => register(import.meta.url);

export const resolve: ResolveHook = async (specifier, context, next) => {
  try {
    return await next(specifier, context);
  } catch (error) {
    if (!/^synod(\/|$)/.test(specifier)) throw error;
    // A package can import itself by its name.
    return next(specifier, { ...context, parentURL: import.meta.url });
  }
};
