// The settings of VitePress. The sidebar is made from docs/README.md, so a new page needs only its line there.

import { readFileSync } from 'node:fs';
import { slug } from 'github-slugger';
import { search } from './search.mjs';

// These are not pages of VitePress. The target makes the browser load them itself.
const course = { text: 'Course', link: '/playground.html', target: '_self' };
const incidentViewer = { text: 'Incident viewer', link: '/incident.html', target: '_self' };
const sdkReference = { text: 'SDK reference', link: '/sdk/index.html', target: '_self' };

const linksIn = (markdown) =>
  [...markdown.matchAll(/^- \[(.+?)\]\((.+?)\.md\)/gm)].map(([, title, page]) => ({
    text: title.replaceAll('`', ''),
    link: `/docs/${page}`,
  }));

/** Returns a group for each list of docs/README.md. Its title is the heading or the line such as "Setup:" above it. */
function readSidebarGroups() {
  const lists = readFileSync('docs/README.md', 'utf8').matchAll(/^(?:#+ )?(.+?):?\n\n((?:- .*\n)+)/gm);
  return [...lists].map(([, text, list], index) => ({ text, collapsed: index > 0, items: linksIn(list) }));
}

// biome-ignore lint/style/noDefaultExport: VitePress reads the default export
export default {
  title: 'synod',
  description: 'An ordering service that stays correct while fewer than a third of its servers crash, lie or collude.',
  transformHead: ({ siteData }) => [['link', { rel: 'icon', href: `${siteData.base}icon.svg` }]],
  markdown: {
    // The pages are written for GitHub: they use its anchors, and mean `<name>` and `{name}` as text.
    anchor: { slugify: slug },
    html: false,
    attrs: { disable: true },
    languageAlias: { haproxy: 'ini' },
  },
  vite: { build: { chunkSizeWarningLimit: 2_000 } },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    nav: [
      { text: 'Guides', link: '/docs/README' },
      { text: 'HTTP API', link: '/docs/reference/http' },
      sdkReference,
      course,
      incidentViewer,
    ],
    sidebar: [
      { text: 'Overview', link: '/README' },
      ...readSidebarGroups(),
      {
        text: 'Project',
        collapsed: true,
        items: [
          { text: 'Security', link: '/SECURITY' },
          { text: 'Changelog', link: '/CHANGELOG' },
          { text: 'Contributing', link: '/CONTRIBUTING' },
          { text: 'Decision records', link: '/docs/explain/adr/' },
        ],
      },
    ],
    outline: [2, 3],
    search,
  },
};
