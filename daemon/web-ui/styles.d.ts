// A module may import a style sheet. The build joins all sheets into main.css.

declare module '*.css';
