/** The rules and the files that the course names, by their tags and paths. The build makes this module. */
declare module 'synod:sources' {
  export const sources: Readonly<Record<string, string>>;
}
