// A module may import a style sheet. The build joins all sheets into main.css.

declare module '*.css';

/** The rules and the files that the course names, by their tags and paths. The build makes this module. */
declare module 'synod:sources' {
  export const sources: Readonly<Record<string, string>>;
}
