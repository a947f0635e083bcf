// The options of esbuild for every page: the node's, and those of lab/.

export const bundling = {
  bundle: true,
  format: 'esm',
  target: 'es2022',
  minify: true,
  write: false,
  // zod would otherwise probe for `eval`, which the content security policy reports as a violation.
  banner: { js: 'globalThis.__zod_globalConfig??={jitless:true};' },
  loader: { '.html': 'copy' },
};
