// The default theme of VitePress, with a few styles of ours.

import './site.css';

export { default } from 'vitepress/theme';
