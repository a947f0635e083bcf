// [APP-19] Lets an application import `synod` on a host that has only the release folder. A copy of the application's own comes first.

import { type ResolveHook, register } from 'node:module';

export const offerOwnPackage = (): void => register(import.meta.url);

export const resolve: ResolveHook = async (specifier, context, next) => {
  try {
    return await next(specifier, context);
  } catch (error) {
    if (!/^synod(\/|$)/.test(specifier)) throw error;
    // A package can import itself by its name.
    return next(specifier, { ...context, parentURL: import.meta.url });
  }
};
